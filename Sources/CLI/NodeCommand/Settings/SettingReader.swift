import ApusClientCommands
import ApusEventLoop
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusRegistry
import Foundation

/// The unparsed value of one setting.
struct SettingInput {
    var setting: NodeSetting
    var text: String
    var origin: SettingOrigin

    /// Whether the value is on the command line, where every user of the machine can see it.
    var isFlag: Bool { if case .flag = origin { true } else { false } }
}

/// Parses the strings in `SettingSources` into `NodeSettings`, and collects validation problems. An invalid value is
/// replaced by its default, so that parsing continues and all problems are reported together.
struct SettingReader {
    /// The settings parsed so far. The fields of settings later in `NodeSetting.parsingOrder` hold placeholders.
    var settings = NodeSettings.placeholder
    /// The number of CPU cores available to the node.
    let processors: Int
    /// The memory limit of the node's cgroup in bytes, or nil if there is none.
    let memoryLimit: Int?
    private let sources: SettingSources
    private var problems: [String]

    init(_ sources: SettingSources, processors: Int, memoryLimit: Int?) {
        self.sources = sources
        self.processors = processors
        self.memoryLimit = memoryLimit
        problems = sources.problems
    }

    /// Parses every setting, and then checks the rules that involve several settings.
    mutating func parseAllSettings() throws(SettingsError) -> NodeSettings {
        for setting in NodeSetting.parsingOrder {
            let input = sources.values[setting].map { SettingInput(setting: setting, text: $0.text, origin: $0.origin) }
            setting.read(input, &self)
        }
        reportConfidentialFilesInWorkDirectory()
        reportDuplicateListenAddresses()
        reportWildcardAdvertisedHost()
        guard problems.isEmpty else { throw SettingsError(problems: problems) }
        settings.configuration.listenInAdvertisedAddressFamily()
        return settings
    }

    // MARK: Support for formats

    mutating func addProblem(_ problem: String) { problems.append(problem) }

    /// Parses the input. If `parser` returns nil, reports the value as invalid and returns nil.
    mutating func parseOrReportProblem<Value>(
        _ input: SettingInput, expectedFormat: String, with parser: (String) -> Value?
    ) -> Value? {
        if let value = parser(input.text) { return value }
        // For a value from the configuration file, add the setting's name, because the origin is only a file and line
        // number.
        let name = if case .file = input.origin { " for `\(input.setting.key)`" } else { "" }
        addProblem("\(input.origin): invalid value `\(input.text)`\(name); expected \(expectedFormat)")
        return nil
    }

    /// Reads the file that a setting names. Reports a problem and returns nil if the file is unreadable.
    mutating func readFile(namedBy input: SettingInput, expectedFormat: String) -> String? {
        do throws(SettingFile.ReadError) {
            return String(decoding: try SettingFile.read(at: input.text), as: UTF8.self)
        } catch {
            addProblem("\(input.origin): cannot read `\(input.text)` (\(error)); expected \(expectedFormat)")
            return nil
        }
    }

    /// Reports a problem and returns false if the confidential file at `path` is inside the work directory.
    @discardableResult mutating func validateIsOutsideWorkDirectory(_ path: String?, setting: NodeSetting) -> Bool {
        validateIsOutsideWorkDirectory(path, origin: sources.values[setting]?.origin.description ?? setting.flag)
    }

    @discardableResult private mutating func validateIsOutsideWorkDirectory(_ path: String?, origin: String) -> Bool {
        let work = settings.configuration.workDirectory
        guard let path, Self.resolvedComponents(path).starts(with: Self.resolvedComponents(work)) else { return true }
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

    // MARK: Rules that involve several settings

    private func isSet(_ setting: NodeSetting) -> Bool { sources.values[setting] != nil }

    /// Checks that no confidential file is in the work directory, where any task could read it.
    private mutating func reportConfidentialFilesInWorkDirectory() {
        let paths: [(NodeSetting, String?)] = [
            (.clusterKey, settings.clusterKey?.file),
            (.httpCertificateKey, settings.httpCertificateKey),
            (.redis, settings.redis.file),
            (.redis, settings.redis.value?.tls?.files.first { $0.name == "key" }?.path),
            (.webhookSecrets, settings.webhookSecrets.file),
            (.smtp, settings.mailServer.file),
            (.programs, settings.programs),
            (.data, settings.configuration.dataDirectory),
            (.backups, isSet(.backups) ? settings.backups : nil),
        ]
        for (setting, path) in paths { validateIsOutsideWorkDirectory(path, setting: setting) }
        validateIsOutsideWorkDirectory(sources.configPath, origin: "--config")
    }

    /// Checks that the TCP listeners have different addresses.
    private mutating func reportDuplicateListenAddresses() {
        let node = settings.configuration
        let listeners: [(NodeSetting, Address?)] = [
            (.http, node.http), (.readOnly, node.readOnlyHTTP), (.sqs, node.sqs), (.peer, node.peer),
        ]
        for (index, (setting, address)) in listeners.enumerated() {
            guard let address, let other = listeners[..<index].first(where: { $0.1 == address }) else { continue }
            addProblem("\(other.0.flag) and \(setting.flag) are both \(address); use different ports")
        }
    }

    /// Checks that other nodes are not given a wildcard address to connect to.
    private mutating func reportWildcardAdvertisedHost() {
        let node = settings.configuration
        if isSet(.advertise) {
            guard node.advertise == "0.0.0.0" || node.advertise == "::" else { return }
            addProblem(
                "--advertise \(node.advertise) is a wildcard address; use an address that other nodes can connect to")
        } else if node.peer.isWildcard || node.gossip.isWildcard {
            let (setting, address) = node.peer.isWildcard ? (NodeSetting.peer, node.peer) : (.gossip, node.gossip)
            addProblem(
                "\(setting.flag) \(address) is a wildcard address, which other nodes cannot connect to; add --advertise IP "
                    + "or --advertise auto")
        }
    }
}
