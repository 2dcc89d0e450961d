import ApusClientCommands
import ApusNodeHost
import ApusPrimitives
import ApusRegistry
import Foundation

/// The unparsed settings of a node: one string and its origin for each setting that was given.
///
/// A flag overrides an environment variable, which overrides the file. An unknown name is an error that suggests the
/// closest setting, because a silently ignored setting is worse than a node that does not start. An unknown environment
/// variable is only a warning, because other programs set variables too.
struct SettingSources: Sendable {
    private(set) var values: [NodeSetting: (text: String, origin: SettingOrigin)] = [:]
    private(set) var problems: [String] = []
    private(set) var warnings: [String] = []
    let configPath: String?

    /// Environment variables that have the prefix but are not node settings: the local cluster's directory, the URL and
    /// token of client commands, and the command name shown in hints.
    private static let otherEnvironmentNames: Set<String> = ["APUS_HOME", "APUS_URL", "APUS_TOKEN", "APUS_CALLED_AS"]

    /// Collects the settings from all sources.
    ///
    /// - Parameter options: The values of the given flags, by the key or alias that each flag uses.
    init(
        options: [String: String] = [:], environment: [String: String] = [:],
        file: (path: String, text: String)? = nil
    ) {
        configPath = file?.path
        let entries = file.map { readConfigFile($0.text, path: $0.path) } ?? []
        readEnvironment(environment)
        for setting in NodeSetting.all {
            if let alias = setting.alias, let text = options[alias] {
                recordValue(of: setting, text: text, from: .flag(setting.releasedFlag))
            }
            if let text = options[setting.key] { recordValue(of: setting, text: text, from: .flag(setting.flag)) }
        }
        for setting in NodeSetting.all where setting.isPath {
            guard let (text, origin) = values[setting] else { continue }
            let path = expandingTilde(in: text, from: origin, homeDirectory: environment["HOME"])
            values[setting]?.text = path
            var literal = text
            if case .file = origin { literal = entries.first { $0.setting == setting }?.literal ?? text }
            if literal != path {
                reportLegacyDirectory(atLiteralPath: literal, resolvedPath: path, setting: setting, origin: origin)
            }
        }
        // Dropped: the URL parse error, because `SettingFormat.redisURL` reports it when the setting is parsed.
        if let redis = values[.redis], case .flag = redis.origin, (try? RedisURL(redis.text))?.password != nil {
            warnings.append(NodeSetting.redis.secretInFlagMessage(secretKind: "a password", origin: redis.origin))
        }
    }

    /// Records a value. Sources are read in ascending precedence, so the value replaces one from an earlier source.
    /// Within one source, a setting and its alias must agree.
    private mutating func recordValue(of setting: NodeSetting, text: String, from origin: SettingOrigin) {
        if let earlier = values[setting], earlier.origin.isSameSource(as: origin), earlier.text != text {
            // The values are not quoted, since they may be secrets.
            problems.append(
                "\(earlier.origin) and \(origin) set `\(setting.key)` to different values; `\(setting.releasedKey)` is an "
                    + "alias of `\(setting.key)`, so remove one of them")
        }
        values[setting] = (text, origin)
    }

    private mutating func readConfigFile(_ text: String, path: String) -> [ConfigFile.Entry] {
        var entries: [ConfigFile.Entry] = []
        var lineNumbers: [String: Int] = [:]  // Bound: at most one entry per setting name or alias.
        for (index, line) in text.fileLines.enumerated() {
            let origin = SettingOrigin.file(path: path, line: index + 1)
            do {
                guard let entry = try ConfigFile.parse(line: line) else { continue }
                if let first = lineNumbers[entry.key] {
                    problems.append("\(origin): `\(entry.key)` is already set on line \(first)")
                    continue
                }
                lineNumbers[entry.key] = index + 1
                recordValue(of: entry.setting, text: entry.value, from: origin)
                entries.append(entry)
            } catch {
                problems.append("\(origin): \(error)")
            }
        }
        return entries
    }

    /// Expands a leading `~` to the home directory. This applies to flags and environment variables as well as the
    /// file, because no shell expands `--data=~/apus` or the environment of a service.
    private mutating func expandingTilde(in path: String, from origin: SettingOrigin, homeDirectory: String?) -> String
    {
        guard path.hasPrefix("~") else { return path }
        if path != "~", !path.hasPrefix("~/") {
            problems.append("\(origin): only `~/` is expanded, not `~USER`; write the full path")
        } else if let homeDirectory, !homeDirectory.isEmpty {
            return homeDirectory + path.dropFirst()
        } else {
            problems.append("\(origin): cannot expand `~` because HOME is not set; write the full path")
        }
        return path
    }

    /// Reports a directory that Apus 1.2 created from the same setting under a different path. That release treated
    /// comments, quotes and `~` as part of the path. Without this check, the node would use the new path and silently
    /// abandon the old data.
    private mutating func reportLegacyDirectory(
        atLiteralPath literal: String, resolvedPath path: String, setting: NodeSetting, origin: SettingOrigin
    ) {
        let files = FileManager.default
        guard setting.isCreatedDirectory, files.fileExists(atPath: literal) else { return }
        let absolute = literal.hasPrefix("/") ? literal : files.currentDirectoryPath + "/" + literal
        let advice =
            "\(origin): `\(setting.key)` resolves to `\(path)`, but an earlier version of Apus read the value literally and "
            + "used `\(absolute)`"
        guard setting == .data else {
            return warnings.append(advice + "; move its files to the new path and delete it")
        }
        // Nodes named `auto` store their data in subdirectories.
        // Dropped: the error from listing the directory, because the directory itself is still checked.
        let children = ((try? files.contentsOfDirectory(atPath: literal)) ?? []).map { "\(literal)/\($0)" }
        guard ([literal] + children).contains(where: AutoNamedDirectory.containsNodeData) else { return }
        problems.append(
            advice + ", which contains a journal; move that directory to `\(path)`, or keep using it with the line "
                + "data = '\(absolute)'")
    }

    private mutating func readEnvironment(_ environment: [String: String]) {
        for name in environment.keys.sorted() where name.hasPrefix(NodeSetting.environmentPrefix) {
            if Self.otherEnvironmentNames.contains(name) { continue }
            guard let setting = NodeSetting(environmentName: name) else {
                if isKubernetesVariable(name: name, value: environment[name] ?? "") { continue }
                let knownNames = NodeSetting.all.flatMap { [$0.environmentName, $0.releasedEnvironmentName] }
                warnings.append(
                    "ignoring unknown environment variable `\(name)`" + Self.spellingHint(for: name, among: knownNames))
                continue
            }
            let value = environment[name] ?? ""
            // Reject a path that starts with a quote. `docker run --env-file` does not strip quotes, so they would
            // become part of the directory name.
            if setting.isCreatedDirectory, value.hasPrefix("\"") || value.hasPrefix("'") {
                problems.append(
                    "\(name): the quotes in `\(value)` would become part of the path; remove them, or use an absolute path"
                )
            }
            recordValue(of: setting, text: value, from: .environment(name))
        }
    }

    /// Returns whether Kubernetes injected the variable. For a service named `apus`, it sets variables such as
    /// `APUS_SERVICE_HOST` and `APUS_PORT=tcp://10.0.0.1:8000`.
    private func isKubernetesVariable(name: String, value: String) -> Bool {
        name.hasSuffix("_SERVICE_HOST") || name.contains("_SERVICE_PORT")
            || name.contains(/_PORT_[0-9]+_(TCP|UDP|SCTP)/)
            || name.hasSuffix("_PORT") && value.contains(/^(tcp|udp|sctp):/)
    }

    static func spellingHint(for name: String, among knownNames: [String]) -> String {
        nearestName(to: name, among: knownNames).map { "; did you mean `\($0)`?" } ?? "; see `apus node --help`"
    }
}
