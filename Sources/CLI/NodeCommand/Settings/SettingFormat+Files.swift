import ApusClientCommands
import ApusNodeHost
import ApusRegistry
import ApusSecurity
import ApusTaskHandlers
import Foundation

// The formats of settings that name files or directories. Their error messages never quote a key, secret or password.

/// A confidential value that a setting contains either directly or in a file.
struct ValueOrFile<Value: Sendable & CustomStringConvertible>: Sendable {
    /// The parsed value. Nil if the setting is not given or is invalid.
    var value: Value?
    /// The file that contains the value. Nil unless the setting names a file.
    var file: String?

    /// The text that `--print-config` shows: the file's path, or else the value's description, which must omit secrets.
    /// Nil if the setting is not given.
    var displayText: String? { file ?? value?.description }
}

extension SettingFormat<String> {
    /// The path of a directory that the node creates.
    static var createdDirectory: Self {
        var format = Self(expected: "a path", parse: { $0.isEmpty || $0.utf8.contains(0) ? nil : $0 })
        format.pathKind = .createdDirectory
        return format
    }
}

extension SettingFormat<String?> {
    /// The path of an existing directory. It is stored as an absolute path, because handlers run in another directory.
    static var existingDirectory: Self {
        SettingFormat<String>(
            pathKind: .existing,
            parse: { input, reader in
                guard let path = realpath(input.text, nil) else {
                    reader.addProblem("\(input.origin): directory `\(input.text)` does not exist")
                    return nil
                }
                defer { free(path) }
                var status = stat()
                guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
                    reader.addProblem("\(input.origin): `\(input.text)` is not a directory")
                    return nil
                }
                return String(cString: path)
            }, display: { $0 }
        ).optional
    }

    /// The format of a PEM file's path. Parsing does not read the file: the node loads it later, and its attempt
    /// subprocesses never need it.
    static var certificatePath: Self {
        SettingFormat<String>(
            pathKind: .existing,
            parse: { input, reader in
                guard input.text.contains("-----BEGIN") else { return input.text.isEmpty ? nil : input.text }
                reader.addProblem("\(input.origin): expected the path of a PEM file, not its contents")
                return nil
            }, display: { $0 }
        ).optional
    }

    /// The format of a private key file's path. The setting is an error unless `http-certificate` is also given.
    static var certificateKeyPath: Self {
        var format = certificatePath
        format.parse = { input, reader in
            let path = certificatePath.parse(input, &reader)
            if path != nil, reader.settings.httpCertificate == nil {
                reader.addProblem("\(input.setting.flag) requires \(NodeSetting.httpCertificate.flag)")
            }
            return path
        }
        return format
    }
}

extension SettingFormat<SecretDirectory?> {
    /// The path of a directory of secrets. It must be outside the work directory, whose files any task can read.
    static var secretDirectory: Self {
        SettingFormat<SecretDirectory>(
            pathKind: .existing,
            parse: { input, reader in
                guard !input.text.isEmpty, reader.validateIsOutsideWorkDirectory(input.text, setting: input.setting)
                else {
                    return nil
                }
                do throws(SecretDirectory.Invalid) {
                    return try SecretDirectory(input.text)
                } catch {
                    reader.addProblem("\(input.origin): \(error)")
                    return nil
                }
            }, display: { $0.path }
        ).optional
    }
}

extension SettingFormat<ClusterKeySetting?> {
    /// The format of the cluster key: the path of a key file, or the keys themselves. Literal keys are rejected on the
    /// command line, where other users could see them.
    static var clusterKey: Self {
        SettingFormat<ClusterKeySetting>(
            pathKind: .existing,
            parse: { input, reader in
                guard !input.text.isEmpty else { return nil }
                let file = KeyRing.containsLiteralKeys(setting: input.text) ? nil : input.text
                if file == nil, input.isFlag {
                    reader.addProblem(input.setting.secretInFlagMessage(secretKind: "a key", origin: input.origin))
                    return nil
                }
                do throws(KeyRing.Invalid) {
                    return try ClusterKeySetting(input.text)
                } catch {
                    reader.addProblem("\(input.origin): \(file.map { "`\($0)`" } ?? "the value") \(error)")
                    return nil
                }
            }, display: { $0.file ?? "keys \($0.keys)" }
        ).optional
    }
}

extension SettingFormat<ValueOrFile<RedisURL>> {
    /// A Redis URL, or the path of a file that contains the URL.
    static var redisURL: Self {
        Self(
            pathKind: .existing,
            parse: { input, reader in
                let setting = RedisSetting(input.text)
                let file = setting.file
                do {
                    let url = try setting.readURL()
                    for (name, path) in url.tls?.files ?? [] where access(path, R_OK) != 0 {
                        reader.addProblem("\(input.origin): cannot read the `\(name)` file `\(path)`")
                    }
                    return ValueOrFile(value: url, file: file)
                } catch {
                    let hint =
                        file == nil && !input.text.contains("://")
                        ? " (or the path of a file that contains the URL)" : ""
                    reader.addProblem("\(input.errorLocationPrefix(file: file)): \(error)\(hint)")
                    return ValueOrFile(file: file)
                }
            }, display: { $0.displayText })
    }
}

extension SettingFormat<ValueOrFile<WebhookSecrets>> {
    /// The format of the webhook signing secrets: the path of a file, or the secrets themselves. Literal secrets are
    /// rejected on the command line, where other users could see them.
    static var webhookSecrets: Self {
        Self(
            pathKind: .existing,
            parse: { input, reader in
                guard !input.text.isEmpty else { return nil }
                let file = input.text.hasPrefix(WebhookSecrets.prefix) ? nil : input.text
                if file == nil, input.isFlag {
                    reader.addProblem(input.setting.secretInFlagMessage(secretKind: "a secret", origin: input.origin))
                    return nil
                }
                let expected = "a file with one secret (whsec_...) per line"
                guard let text = file == nil ? input.text : reader.readFile(namedBy: input, expectedFormat: expected)
                else {
                    return ValueOrFile(file: file)
                }
                do throws(WebhookSecrets.Invalid) {
                    return ValueOrFile(value: try WebhookSecrets(text), file: file)
                } catch {
                    reader.addProblem("\(input.errorLocationPrefix(file: file)): \(error)")
                    return ValueOrFile(file: file)
                }
            }, display: { $0.displayText })
    }
}

extension SettingFormat<ValueOrFile<MailServer>> {
    /// An SMTP URL, or the path of a file that contains the URL.
    static var mailServer: Self {
        Self(
            pathKind: .existing,
            parse: { input, reader in
                guard !input.text.isEmpty else { return nil }
                let file = input.text.hasPrefix("smtp:") || input.text.hasPrefix("smtps:") ? nil : input.text
                let expected = "smtp://HOST:PORT, or a file that contains the URL"
                guard let text = file == nil ? input.text : reader.readFile(namedBy: input, expectedFormat: expected)
                else {
                    return ValueOrFile(file: file)
                }
                do throws(MailServer.Invalid) {
                    let server = try MailServer(text)
                    if file == nil, server.hasPassword, input.isFlag {
                        reader.addProblem(
                            input.setting.secretInFlagMessage(secretKind: "a password", origin: input.origin))
                    }
                    if let certificates = server.unreadableCertificates {
                        reader.addProblem("\(input.origin): cannot read the `ca` file `\(certificates)`")
                    }
                    return ValueOrFile(value: server, file: file)
                } catch {
                    reader.addProblem("\(input.errorLocationPrefix(file: file)): \(error)")
                    return ValueOrFile(file: file)
                }
            }, display: { $0.displayText })
    }
}

extension SettingInput {
    /// Returns the prefix of an error message: the origin, followed by the file if the value was read from one.
    fileprivate func errorLocationPrefix(file: String?) -> String {
        file.map { "\(origin): `\($0)`" } ?? origin.description
    }
}
