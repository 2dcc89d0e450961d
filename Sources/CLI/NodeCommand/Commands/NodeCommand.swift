import ApusClientCommands
import ApusEventLoop
import ApusNodeHost
import ApusTaskHandlers
import ArgumentParser
import Foundation

struct NodeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "node",
        abstract: "Run a node in the foreground.",
        discussion: """
            Every setting can be a flag (--max-queued), an environment variable (APUS_MAX_QUEUED), or a line in the \
            --config file (max-queued = 1000000). Flags override the environment, which overrides the file. Aliases work \
            in all three places. The node does not start with invalid or conflicting settings.

            On SIGTERM or SIGINT, the node hands its tasks to other nodes and exits. A second signal exits immediately.
            SIGUSR1 starts the same shutdown, and is safe to repeat.
            """)

    @OptionGroup(title: "Cluster") var cluster: ClusterFlags
    @OptionGroup(title: "Network") var network: NetworkFlags
    @OptionGroup(title: "Security") var security: SecurityFlags
    @OptionGroup(title: "Storage") var storage: StorageFlags
    @OptionGroup(title: "Tasks") var tasks: TaskFlags
    @OptionGroup(title: "Monitoring") var monitoring: MonitoringFlags
    @OptionGroup(title: "Aliases") var aliases: AliasFlags

    @Option(help: ArgumentHelp("Configuration file of `key = value` lines.", valueName: "file"))
    var config: String?

    @Flag(help: "Print the effective value and source of each setting, then exit.")
    var printConfig = false

    @Flag(help: "With --print-config, print the settings as JSON.")
    var json = false

    /// Set when the node starts itself as a subprocess to run one attempt. See `attemptProgram`.
    @Flag(help: .hidden)
    var attempt = false

    /// The command that runs one attempt in a subprocess: this program with the node's arguments and `--attempt`.
    static var attemptProgram: SubprocessCommand {
        SubprocessCommand(arguments: CommandLine.arguments.dropFirst() + ["--attempt"])
    }

    /// The value of each setting flag that the user gave, keyed by the setting's name or alias.
    var options: [String: String] {
        let groups: [any SettingFlags] = [cluster, network, security, storage, tasks, monitoring, aliases]
        return groups.reduce(into: [:]) { all, group in all.merge(group.options) { $1 } }
    }

    func validate() throws {
        guard json, !printConfig else { return }
        throw ValidationError("--json requires --print-config; for JSON logs, use --log-format json")
    }

    func run() async throws {
        // Ignore SIGHUP from the start. Operators send it to reload files, and it must not terminate a node that is
        // still starting or has nothing to reload.
        if !attempt { _ = WatchedFiles.ignoreHangUp }
        let file = try config.map { path in
            do throws(SettingFile.ReadError) {
                // Invalid UTF-8 is replaced here instead of rejected, so that `ConfigFile` can report it with a line
                // number and ignore it in comments.
                let bytes = TextFile.convertToUTF8(Data(try SettingFile.read(at: path)))
                return (path: path, text: String(decoding: bytes, as: UTF8.self))
            } catch {
                throw CommandFailure("--config: cannot read \(path): \(error)", code: error.isTooLarge ? 78 : 1)
            }
        }
        // Clear the cluster key setting in a subprocess that runs one task attempt. The subprocess never contacts other
        // nodes, and loading the key could fail while the key file is being rewritten.
        let options = attempt ? options.merging([NodeSetting.clusterKey.key: ""]) { $1 } : options
        let sources = SettingSources(options: options, environment: ProcessInfo.processInfo.environment, file: file)
        var settings: NodeSettings
        do {
            settings = try NodeSettings(
                sources, processors: Processors.available, memoryLimit: ControlGroups.memoryLimit)
        } catch {
            for warning in sources.warnings { printWarning(warning) }
            throw error
        }
        if attempt { throw ExitCode(try await NodeRunner.runAttemptAsSubprocess(settings: settings)) }
        if printConfig {
            for warning in sources.warnings { printWarning(warning) }
            return try printSettings(settings, from: sources)
        }
        let format = LogFormat(settings.logFormat, journalStream: ProcessInfo.processInfo.environment["JOURNAL_STREAM"])
        var warnings = sources.warnings
        let lock = try settings.configuration.resolveNameAndDirectory(warnings: &warnings)
        try await NodeRunner(settings: settings, format: format, lock: lock).run(startupWarnings: warnings)
    }

    private func printSettings(_ settings: NodeSettings, from sources: SettingSources) throws {
        // Scripts parse this table, so piped output keeps the format of earlier releases: numbers without units, and an
        // extra row for each setting's former name.
        let isForScript = !json && !Terminal.output.isInteractive
        let rows = settings.displayValues.flatMap { setting, value -> [(key: String, value: String, source: String)] in
            let source = (sources.values[setting]?.origin ?? .defaultValue).description
            guard isForScript else { return [(setting.key, value, source)] }
            let released = (setting.releasedKey, setting.plainNumber(settings) ?? value, source)
            return setting.alias == nil ? [released] : [(setting.key, value, source), released]
        }
        if json {
            var document: [String: [String: String?]] = [:]
            for row in rows { document[row.key] = ["value": row.value == "-" ? nil : row.value, "source": row.source] }
            return try printJSON(encoding: document)
        }
        let table = TextTable(
            columns: [.init(title: "setting"), .init(title: "value"), .init(title: "source")],
            rows: rows.map { [TextTable.Cell($0.key), TextTable.Cell($0.value), TextTable.Cell($0.source)] })
        printOutput(table.renderLines(width: nil, terminal: .output))
    }
}
