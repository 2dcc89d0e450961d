import ApusClientCommands
import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import ApusTaskHandlers
import Foundation

/// Turns the texts of `SettingSources` into values, and collects what is wrong with them. A wrong value reads as the
/// standard one, so that reading goes on and every problem is told at once.
struct SettingReader {
    private let sources: SettingSources
    private(set) var problems: [String]

    static let nameRule = "1 to 63 characters from a-z 0-9 . _ -, starting with a letter or digit"

    init(_ sources: SettingSources) {
        self.sources = sources
        problems = sources.problems
    }

    mutating func complain(_ problem: String) { problems.append(problem) }

    func said(_ setting: NodeSetting) -> (text: String, origin: SettingOrigin)? { sources.values[setting] }
    func isSaid(_ setting: NodeSetting) -> Bool { sources.values[setting] != nil }

    mutating func value<Value>(
        _ setting: NodeSetting, standard: Value, _ expected: String, _ parse: (String) -> Value?
    ) -> Value {
        guard let said = sources.values[setting] else { return standard }
        if let value = parse(said.text) { return value }
        // A flag or a variable names the setting, but a line number does not.
        let name = if case .file = said.origin { " for `\(setting.key)`" } else { "" }
        complain("\(said.origin): invalid value `\(said.text)`\(name); expected \(expected)")
        return standard
    }

    mutating func name() -> NodeName {
        guard let standard = NodeName("node-1") else { preconditionFailure("node-1 is a name") }
        return value(.name, standard: standard, "a name (\(Self.nameRule))") {
            NodeName($0)
        }
    }

    mutating func number(_ setting: NodeSetting, standard: Int, in range: ClosedRange<Int>) -> Int {
        value(setting, standard: standard, "a number from \(range.lowerBound) to \(range.upperBound)") { text in
            Int(text).flatMap { range.contains($0) ? $0 : nil }
        }
    }

    mutating func size(_ setting: NodeSetting, standard: Int, in range: ClosedRange<Int>, allowsZero: Bool = false)
        -> Int
    {
        let expected = "a size from \(ByteSize.text(range.lowerBound)) to \(ByteSize.text(range.upperBound))"
        return value(setting, standard: standard, allowsZero ? "0 or " + expected : expected) { text in
            ByteSize.parse(text).flatMap { range.contains($0) || allowsZero && $0 == 0 ? $0 : nil }
        }
    }

    /// An address to listen on: `localhost` or digits, and a port.
    mutating func listening(_ setting: NodeSetting, standard: Address) -> Address {
        value(setting, standard: standard, "IP:PORT, such as 127.0.0.1:8000 or [::1]:8000") { text in
            guard let address = Address(text), address.port > 0 else { return nil }
            if address.host == "localhost" { return Address(host: "127.0.0.1", port: address.port) }
            return isNumericHost(address.host) ? address : nil
        }
    }

    mutating func advertised(standard: String) -> String {
        value(.advertise, standard: standard, "an IP address such as 10.0.0.7, or `auto`") {
            isNumericHost($0) || $0 == OwnAddress.automatic ? $0 : nil
        }
    }

    mutating func folder(_ setting: NodeSetting, standard: String) -> String {
        value(setting, standard: standard, "a path") { $0.isEmpty || $0.utf8.contains(0) ? nil : $0 }
    }

    /// Absolute, since handlers work in another folder.
    mutating func programs() -> String? {
        guard let said = sources.values[.programs] else { return nil }
        guard let path = realpath(said.text, nil) else {
            complain("\(said.origin): directory `\(said.text)` does not exist")
            return nil
        }
        defer { free(path) }
        var status = stat()
        guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
            complain("\(said.origin): `\(said.text)` is not a directory")
            return nil
        }
        return String(cString: path)
    }

    /// - Parameter work: the work folder, whose files any task can read.
    mutating func secretFolder(outside work: String) -> SecretFolder? {
        guard let said = sources.values[.secrets], !said.text.isEmpty, isKept(said.text, of: .secrets, outside: work)
        else { return nil }
        do throws(SecretFolder.Invalid) {
            return try SecretFolder(said.text)
        } catch {
            complain("\(said.origin): \(error)")
            return nil
        }
    }

    /// Complains if the secret at `path` is in the work folder.
    @discardableResult mutating func isKept(_ path: String?, of setting: NodeSetting, outside work: String) -> Bool {
        isKept(path, from: sources.values[setting]?.origin.description ?? setting.flag, outside: work)
    }

    @discardableResult mutating func isKept(_ path: String?, from origin: String, outside work: String) -> Bool {
        guard let path, Self.resolved(path).starts(with: Self.resolved(work)) else { return true }
        complain(
            "\(origin): `\(path)` is inside the work directory, which any task can read; move it or change --work"
        )
        return false
    }

    /// The components of the absolute path, with symbolic links resolved as far as the path exists.
    private static func resolved(_ path: String) -> [Substring] {
        let absolute = path.hasPrefix("/") ? path : FileManager.default.currentDirectoryPath + "/" + path
        return absolute.split(separator: "/").reduce([]) { parents, name in
            guard let real = realpath("/" + (parents + [name]).joined(separator: "/"), nil) else {
                return name == ".." ? parents.dropLast() : name == "." ? parents : parents + [name]
            }
            defer { free(real) }
            return String(cString: real).split(separator: "/")
        }
    }

    /// What is in the file that was said; nil: it cannot be read.
    private mutating func file(_ said: (text: String, origin: SettingOrigin), expected: String) -> String? {
        do throws(SettingFile.Unreadable) {
            return String(decoding: try SettingFile.bytes(at: said.text), as: UTF8.self)
        } catch {
            complain("\(said.origin): cannot read `\(said.text)` (\(error)); expected \(expected)")
            return nil
        }
    }

    /// An address, or the name of a file that has it. A password is told in no message.
    mutating func registry() -> (file: String?, url: RedisURL?) {
        guard let said = sources.values[.registry] else { return (nil, nil) }
        // What is no file is read as an address, whose message says what is expected.
        let file = !said.text.contains("://") && access(said.text, F_OK) == 0 ? said.text : nil
        do {
            let text = try file.map { String(decoding: try WatchedFiles(paths: [$0]).read()[0], as: UTF8.self).trimmed }
            let url = try RedisURL(text ?? said.text)
            for (name, path) in url.tls?.files ?? [] where access(path, R_OK) != 0 {
                complain("\(said.origin): cannot read the `\(name)` file `\(path)`")
            }
            return (file, url)
        } catch {
            let other =
                file == nil && !said.text.contains("://") ? " (or the path of a file that contains the URL)" : ""
            complain("\(said.origin): \(file.map { "`\($0)`: " } ?? "")\(error)\(other)")
            return (file, nil)
        }
    }

    /// Only the names: the files are read by the node that runs, and not by the processes of its attempts.
    mutating func certificate() -> (certificate: String?, key: String?) {
        let paths = [NodeSetting.httpCertificate, .httpCertificateKey].map { setting -> String? in
            guard let said = sources.values[setting], !said.text.isEmpty else { return nil }
            guard !said.text.contains("-----BEGIN") else {
                complain("\(said.origin): expected the path of a PEM file, not its contents")
                return nil
            }
            return said.text
        }
        if paths[0] == nil, paths[1] != nil {
            complain("\(NodeSetting.httpCertificateKey.flag) requires \(NodeSetting.httpCertificate.flag)")
        }
        return (paths[0], paths[1] ?? paths[0])
    }

    /// The name of a file, or the secrets themselves where others do not see them. They are told in no message.
    mutating func secrets() -> (file: String?, secrets: WebhookSecrets?) {
        guard let said = sources.values[.callbackSecrets], !said.text.isEmpty else { return (nil, nil) }
        let isSecret = said.text.hasPrefix(WebhookSecrets.prefix)
        if isSecret, case .flag = said.origin {
            complain(NodeSetting.callbackSecrets.secretInFlag("a secret", at: said.origin))
            return (nil, nil)
        }
        let file = isSecret ? nil : said.text
        let text = isSecret ? said.text : self.file(said, expected: "a file with one secret (whsec_...) per line")
        guard let text else { return (file, nil) }
        do throws(WebhookSecrets.Invalid) {
            return (file, try WebhookSecrets(text))
        } catch {
            complain("\(said.origin): \(file.map { "`\($0)`: " } ?? "")\(error)")
            return (file, nil)
        }
    }

    /// The address of a server, or the name of a file that has it. A password is told in no message.
    mutating func mailServer() -> (file: String?, server: MailServer?) {
        guard let said = sources.values[.smtp], !said.text.isEmpty else { return (nil, nil) }
        let isAddress = said.text.hasPrefix("smtp:") || said.text.hasPrefix("smtps:")
        let text =
            isAddress ? said.text : self.file(said, expected: "smtp://HOST:PORT, or a file that contains the URL")
        let file = isAddress ? nil : said.text
        guard let text else { return (file, nil) }
        do throws(MailServer.Invalid) {
            let server = try MailServer(text)
            if isAddress, server.hasPassword, case .flag = said.origin {
                complain(NodeSetting.smtp.secretInFlag("a password", at: said.origin))
            }
            if let certificates = server.unreadableCertificates {
                complain("\(said.origin): cannot read the `ca` file `\(certificates)`")
            }
            return (file, server)
        } catch {
            complain("\(said.origin): \(file.map { "`\($0)`: " } ?? "")\(error)")
            return (file, nil)
        }
    }

    /// One of the words that there are.
    mutating func word<Word: RawRepresentable<String> & CaseIterable>(_ setting: NodeSetting, standard: Word) -> Word {
        let words = Word.allCases.map(\.rawValue)
        return value(setting, standard: standard, oneOf: words) { Word(rawValue: $0) }
    }

    mutating func sync() -> SyncPolicy {
        value(.sync, standard: .always, oneOf: SyncPolicy.settings + ["interval:250ms"]) { SyncPolicy(setting: $0) }
    }

    /// - Parameter words: what is known; the nearest is told to who said something else.
    private mutating func value<Value>(
        _ setting: NodeSetting, standard: Value, oneOf words: [String], _ parse: (String) -> Value?
    ) -> Value {
        let said = sources.values[setting]?.text ?? ""
        let hint = nearestName(to: said, among: words).map { "; did you mean `\($0)`?" } ?? ""
        return value(setting, standard: standard, "one of \(words.joined(separator: ", "))" + hint, parse)
    }

    /// Values between commas; an empty text is an empty list.
    mutating func list<Value>(_ setting: NodeSetting, _ expected: String, _ parse: (String) -> Value?) -> [Value] {
        value(setting, standard: [], "a comma-separated list of \(expected)") { text in
            var values: [Value] = []
            for part in text.split(separator: ",") {
                guard let value = parse(part.trimmed) else { return nil }
                values.append(value)
            }
            return values
        }
    }
}
