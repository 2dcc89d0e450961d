import ApusClientCommands
import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import ApusTaskHandlers
import Foundation

/// Parses the strings in `SettingSources` into typed values, and collects validation problems. An invalid value is
/// replaced by its default, so that parsing continues and all problems are reported together.
struct SettingReader {
    private let sources: SettingSources
    private(set) var problems: [String]

    static let nameRule = "1 to 63 characters from a-z 0-9 . _ -, starting with a letter or digit"

    init(_ sources: SettingSources) {
        self.sources = sources
        problems = sources.problems
    }

    mutating func addProblem(_ problem: String) { problems.append(problem) }

    func rawValue(of setting: NodeSetting) -> (text: String, origin: SettingOrigin)? { sources.values[setting] }
    func isSet(_ setting: NodeSetting) -> Bool { sources.values[setting] != nil }

    mutating func readValue<Value>(
        _ setting: NodeSetting, defaultValue: Value, _ expected: String, _ parse: (String) -> Value?
    ) -> Value {
        guard let input = sources.values[setting] else { return defaultValue }
        if let value = parse(input.text) { return value }
        // A flag or a variable names the setting, but a line number does not.
        let name = if case .file = input.origin { " for `\(setting.key)`" } else { "" }
        addProblem("\(input.origin): invalid value `\(input.text)`\(name); expected \(expected)")
        return defaultValue
    }

    mutating func readNodeName() -> NodeName {
        guard let defaultValue = NodeName("node-1") else { preconditionFailure("node-1 is a name") }
        return readValue(.name, defaultValue: defaultValue, "a name (\(Self.nameRule))") {
            NodeName($0)
        }
    }

    mutating func readInteger(_ setting: NodeSetting, defaultValue: Int, in range: ClosedRange<Int>) -> Int {
        readValue(setting, defaultValue: defaultValue, "a number from \(range.lowerBound) to \(range.upperBound)") {
            text in
            Int(text).flatMap { range.contains($0) ? $0 : nil }
        }
    }

    mutating func readSize(
        _ setting: NodeSetting, defaultValue: Int, in range: ClosedRange<Int>, allowsZero: Bool = false
    )
        -> Int
    {
        let expected = "a size from \(ByteSize.format(range.lowerBound)) to \(ByteSize.format(range.upperBound))"
        return readValue(setting, defaultValue: defaultValue, allowsZero ? "0 or " + expected : expected) { text in
            ByteSize.parse(text).flatMap { range.contains($0) || allowsZero && $0 == 0 ? $0 : nil }
        }
    }

    /// Reads a listen address: `localhost` or an IP address, and a port.
    mutating func readListenAddress(_ setting: NodeSetting, defaultValue: Address) -> Address {
        readValue(setting, defaultValue: defaultValue, "IP:PORT, such as 127.0.0.1:8000 or [::1]:8000") { text in
            guard let address = Address(text), address.port > 0 else { return nil }
            if address.host == "localhost" { return Address(host: "127.0.0.1", port: address.port) }
            return isNumericHost(address.host) ? address : nil
        }
    }

    mutating func readAdvertisedHost(defaultValue: String) -> String {
        readValue(.advertise, defaultValue: defaultValue, "an IP address such as 10.0.0.7, or `auto`") {
            isNumericHost($0) || $0 == AdvertiseAddress.automatic ? $0 : nil
        }
    }

    mutating func readDirectory(_ setting: NodeSetting, defaultValue: String) -> String {
        readValue(setting, defaultValue: defaultValue, "a path") { $0.isEmpty || $0.utf8.contains(0) ? nil : $0 }
    }

    /// Reads `programs` as an absolute path, because handlers run in another directory.
    mutating func readProgramsDirectory() -> String? {
        guard let input = sources.values[.programs] else { return nil }
        guard let path = realpath(input.text, nil) else {
            addProblem("\(input.origin): directory `\(input.text)` does not exist")
            return nil
        }
        defer { free(path) }
        var status = stat()
        guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
            addProblem("\(input.origin): `\(input.text)` is not a directory")
            return nil
        }
        return String(cString: path)
    }

    /// Reads `secrets`, which must be outside the work directory because any task can read the files there.
    mutating func readSecretsDirectory(outside workDirectory: String) -> SecretDirectory? {
        guard let input = sources.values[.secrets], !input.text.isEmpty,
            checkPath(input.text, of: .secrets, outside: workDirectory)
        else { return nil }
        do throws(SecretDirectory.Invalid) {
            return try SecretDirectory(input.text)
        } catch {
            addProblem("\(input.origin): \(error)")
            return nil
        }
    }

    /// Reports a problem and returns false if the confidential file at `path` is inside the work directory.
    @discardableResult mutating func checkPath(_ path: String?, of setting: NodeSetting, outside workDirectory: String)
        -> Bool
    {
        checkPath(path, from: sources.values[setting]?.origin.description ?? setting.flag, outside: workDirectory)
    }

    @discardableResult mutating func checkPath(_ path: String?, from origin: String, outside workDirectory: String)
        -> Bool
    {
        guard let path, Self.resolvedComponents(path).starts(with: Self.resolvedComponents(workDirectory)) else {
            return true
        }
        addProblem(
            "\(origin): `\(path)` is inside the work directory, which any task can read; move it or change --work"
        )
        return false
    }

    /// Returns the components of the absolute path, with symbolic links resolved as far as the path exists.
    private static func resolvedComponents(_ path: String) -> [Substring] {
        let absolute = path.hasPrefix("/") ? path : FileManager.default.currentDirectoryPath + "/" + path
        return absolute.split(separator: "/").reduce([]) { parents, name in
            guard let real = realpath("/" + (parents + [name]).joined(separator: "/"), nil) else {
                return name == ".." ? parents.dropLast() : name == "." ? parents : parents + [name]
            }
            defer { free(real) }
            return String(cString: real).split(separator: "/")
        }
    }

    /// Reads the file that a setting names. Reports a problem and returns nil if the file is unreadable.
    private mutating func readFile(_ input: (text: String, origin: SettingOrigin), expected: String) -> String? {
        do throws(SettingFile.ReadError) {
            return String(decoding: try SettingFile.read(at: input.text), as: UTF8.self)
        } catch {
            addProblem("\(input.origin): cannot read `\(input.text)` (\(error)); expected \(expected)")
            return nil
        }
    }

    /// Reads `redis`: a URL, or the path of a file that contains the URL. Error messages never quote the password.
    mutating func readRedisURL() -> (file: String?, url: RedisURL?) {
        guard let input = sources.values[.redis] else { return (nil, nil) }
        // A value that is not an existing file is parsed as a URL, whose error describes the expected format.
        let file = !input.text.contains("://") && access(input.text, F_OK) == 0 ? input.text : nil
        do {
            let text = try file.map { String(decoding: try WatchedFiles(paths: [$0]).read()[0], as: UTF8.self).trimmed }
            let url = try RedisURL(text ?? input.text)
            for (name, path) in url.tls?.files ?? [] where access(path, R_OK) != 0 {
                addProblem("\(input.origin): cannot read the `\(name)` file `\(path)`")
            }
            return (file, url)
        } catch {
            let other =
                file == nil && !input.text.contains("://") ? " (or the path of a file that contains the URL)" : ""
            addProblem("\(input.origin): \(file.map { "`\($0)`: " } ?? "")\(error)\(other)")
            return (file, nil)
        }
    }

    /// Reads only the paths of the certificate and key. The node loads the files later, and its attempt subprocesses
    /// never do.
    mutating func readCertificatePaths() -> (certificate: String?, key: String?) {
        let paths = [NodeSetting.httpCertificate, .httpCertificateKey].map { setting -> String? in
            guard let input = sources.values[setting], !input.text.isEmpty else { return nil }
            guard !input.text.contains("-----BEGIN") else {
                addProblem("\(input.origin): expected the path of a PEM file, not its contents")
                return nil
            }
            return input.text
        }
        if paths[0] == nil, paths[1] != nil {
            addProblem("\(NodeSetting.httpCertificateKey.flag) requires \(NodeSetting.httpCertificate.flag)")
        }
        return (paths[0], paths[1] ?? paths[0])
    }

    /// Reads `webhook-secrets`: a file path, or the secrets themselves unless given as a flag. Error messages never
    /// quote a secret.
    mutating func readWebhookSecrets() -> (file: String?, secrets: WebhookSecrets?) {
        guard let input = sources.values[.webhookSecrets], !input.text.isEmpty else { return (nil, nil) }
        let isSecret = input.text.hasPrefix(WebhookSecrets.prefix)
        if isSecret, case .flag = input.origin {
            addProblem(NodeSetting.webhookSecrets.secretInFlagMessage("a secret", at: input.origin))
            return (nil, nil)
        }
        let file = isSecret ? nil : input.text
        let text = isSecret ? input.text : self.readFile(input, expected: "a file with one secret (whsec_...) per line")
        guard let text else { return (file, nil) }
        do throws(WebhookSecrets.Invalid) {
            return (file, try WebhookSecrets(text))
        } catch {
            addProblem("\(input.origin): \(file.map { "`\($0)`: " } ?? "")\(error)")
            return (file, nil)
        }
    }

    /// Reads `smtp`: a URL, or the path of a file that contains the URL. Error messages never quote the password.
    mutating func readMailServer() -> (file: String?, server: MailServer?) {
        guard let input = sources.values[.smtp], !input.text.isEmpty else { return (nil, nil) }
        let isAddress = input.text.hasPrefix("smtp:") || input.text.hasPrefix("smtps:")
        let text =
            isAddress ? input.text : self.readFile(input, expected: "smtp://HOST:PORT, or a file that contains the URL")
        let file = isAddress ? nil : input.text
        guard let text else { return (file, nil) }
        do throws(MailServer.Invalid) {
            let server = try MailServer(text)
            if isAddress, server.hasPassword, case .flag = input.origin {
                addProblem(NodeSetting.smtp.secretInFlagMessage("a password", at: input.origin))
            }
            if let certificates = server.unreadableCertificates {
                addProblem("\(input.origin): cannot read the `ca` file `\(certificates)`")
            }
            return (file, server)
        } catch {
            addProblem("\(input.origin): \(file.map { "`\($0)`: " } ?? "")\(error)")
            return (file, nil)
        }
    }

    /// Reads a setting whose value is one of the cases of an enum.
    mutating func readChoice<Choice: RawRepresentable<String> & CaseIterable>(
        _ setting: NodeSetting, defaultValue: Choice
    ) -> Choice {
        let choices = Choice.allCases.map(\.rawValue)
        return readValue(setting, defaultValue: defaultValue, oneOf: choices) { Choice(rawValue: $0) }
    }

    mutating func readSyncPolicy() -> SyncPolicy {
        readValue(.sync, defaultValue: .always, oneOf: SyncPolicy.settings + ["interval:250ms"]) {
            SyncPolicy(setting: $0)
        }
    }

    /// Reads a setting with a fixed set of values.
    ///
    /// - Parameter choices: The valid values. The error for any other value suggests the closest one.
    private mutating func readValue<Value>(
        _ setting: NodeSetting, defaultValue: Value, oneOf choices: [String], _ parse: (String) -> Value?
    ) -> Value {
        let input = sources.values[setting]?.text ?? ""
        let hint = nearestName(to: input, among: choices).map { "; did you mean `\($0)`?" } ?? ""
        return readValue(setting, defaultValue: defaultValue, "one of \(choices.joined(separator: ", "))" + hint, parse)
    }

    /// Reads a comma-separated list. An empty string is an empty list.
    mutating func readList<Value>(_ setting: NodeSetting, _ expected: String, _ parse: (String) -> Value?) -> [Value] {
        readValue(setting, defaultValue: [], "a comma-separated list of \(expected)") { text in
            var values: [Value] = []
            for part in text.split(separator: ",") {
                guard let value = parse(part.trimmed) else { return nil }
                values.append(value)
            }
            return values
        }
    }
}
