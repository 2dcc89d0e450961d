import ApusCommand
import ApusEventLoop
import ApusTaskHandlers
import ArgumentParser
import Foundation

struct NodeVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "node",
        abstract: "Runs one node in the foreground, until SIGTERM or SIGINT.",
        discussion: """
            Every setting can be a flag (--max-queued), an environment variable (APUS_MAX_QUEUED), or a line in the file \
            given with --config (max-queued = 1000000); a flag beats the environment, which beats the file. What is \
            unknown or contradictory is refused. The first signal makes the node hand over what it has and leave; a \
            second one ends it at once.
            """)

    @Option(
        help: """
            Unique in the cluster, the same after a restart; `auto`: one is found, and the data folder keeps it. \
            (default: node-1)
            """)
    var name: String?

    @Option(help: "Where clients are listened to. (default: 127.0.0.1:8000)")
    var http: String?

    @Option(help: "Where those are listened to who only look: changes are refused there. (default: nowhere)")
    var readOnly: String?

    @Option(
        help: """
            A file with a certificate and its chain, in PEM: clients speak HTTPS then. It is read again every 10 s, and at \
            SIGHUP. (default: none)
            """)
    var httpCertificate: String?

    @Option(help: "The file with its private key. (default: as --http-certificate)")
    var httpCertificateKey: String?

    @Option(
        name: .customLong("public-url"),
        help: """
            What browsers call this node behind a proxy, such as https://queue.example.com; several are separated by commas. \
            (default: none)
            """)
    var publicURL: String?

    @Option(help: "Where other nodes are listened to, TCP. (default: 127.0.0.1:9000)")
    var peer: String?

    @Option(help: "Where gossip is listened to, UDP. (default: as --peer)")
    var gossip: String?

    @Option(
        help: """
            The numeric host that others reach this node at; `auto`: that which leads to the registry or the seeds. \
            (default: as --peer)
            """)
    var advertise: String?

    @Option(help: "Folder for what must survive a restart. (default: apus-data/NAME)")
    var data: String?

    @Option(help: "Folder where handlers read and write files. (default: work in the data folder)")
    var work: String?

    @Option(help: "Folder where schedules write backups. (default: backups in the data folder)")
    var backups: String?

    @Option(
        help: """
            redis://HOST:PORT/DATABASE, for discovery and results; rediss:// for TLS; or a file with such an address. \
            (default: none)
            """)
    var registry: String?

    @Option(help: "Gossip addresses of other nodes, HOST:PORT, separated by commas. (default: none)")
    var seeds: String?

    @Option(help: "Name of the cluster. (default: default)")
    var cluster: String?

    @Option(
        help: """
            A file that `apus key new` has written, the same at all nodes; in the environment also the key itself. It is read \
            again every 10 s, and at SIGHUP. (default: none: whoever reaches --peer is let in)
            """)
    var clusterKey: String?

    @Option(
        help: """
            `yes`: the network is trusted. The node does not warn that it is open, and joins a cluster that has no key though it \
            has one. (default: no)
            """)
    var open: String?

    @Option(help: "Tasks that run at a time, 1...1024. (default: twice the number of processors)")
    var slots: String?

    @Option(help: "The queues whose tasks this node runs, separated by commas. It accepts all. (default: all)")
    var queues: String?

    @Option(
        help: """
            When a task counts as durable on this node's disk: `always`, when it is synced, so that it survives a loss of \
            power; `interval` or `interval:250ms`, when it is written, and synced at the latest so much later (100 ms); \
            `never`, when it is written: it survives the end of the process, not that of the machine. (default: always)
            """)
    var sync: String?

    @Option(help: "yes or no: whether the journal writes through io_uring where the kernel allows it. (default: yes)")
    var ioUring: String?

    @Option(help: "Nodes that hold each task, 1...5; as the node that founds the cluster says. (default: 2)")
    var copies: String?

    @Option(
        help: "Reject submissions with 503 while fewer nodes than this would hold them; at most --copies. (default: 1)")
    var minCopies: String?

    @Option(help: "Open tasks that this node takes before it answers 503. (default: 1000000)")
    var maxQueued: String?

    @Option(help: "About how many bytes of open tasks this node takes before it answers 503. (default: 1073741824)")
    var maxQueuedBytes: String?

    @Option(
        help: """
            When so many nodes are lost that no majority is left, and the process of each of them is proven to be gone: \
            `survive`, go on without them; `stop`, wait for them, or for `apus recover`. Two nodes with a Redis ask that \
            one instead. (default: survive)
            """)
    var onSplit: String?

    @Option(
        help: """
            When clients need a token: `auto`, if the cluster requires them and this node listens beyond its machine; \
            `required`, always. (default: auto)
            """)
    var tokens: String?

    @Option(
        help: """
            Which addresses the handlers `http` and of callbacks may connect to: `private`, all but those that are \
            link-local or tell machines of a cloud about themselves; `public`, no loopback and no private ones either; \
            `any`. (default: private)
            """)
    var outbound: String?

    @Option(
        help: """
            A file with the secrets that callbacks are signed with, one a line (whsec_...), the same at all nodes; in the \
            environment also the secrets themselves. Several are for a change of secrets. (default: none: no callbacks)
            """)
    var callbackSecrets: String?

    @Option(
        help: """
            The server that takes the mails of tasks of type `email`, as smtp://HOST:PORT, or a file with its address, \
            which may have a login: smtp://USER:PASSWORD@HOST:PORT. (default: none: they go into the folder `outbox`)
            """)
    var smtp: String?

    @Option(help: "The folder of the programs that tasks of type `exec` may run. (default: none)")
    var programs: String?

    @Option(
        help: """
            A folder with a file for each secret that tasks may name, and the file `allow`, which says where each may go. \
            (default: none)
            """)
    var secrets: String?

    @Option(
        help: "Days after which images, and mails in the folder `outbox`, are removed; 0: never. (default: 30)")
    var keepFiles: String?

    @Option(help: "What the register of ended tasks may take on the disk; 0 keeps none. (default: 256M)")
    var registerBytes: String?

    @Option(help: "A URL that plots link to, with {type}, {queue}, {from} and {to} in it. (default: none)")
    var grafana: String?

    @Option(help: "Queues that have metrics of their own, the first ones that the node meets. (default: 50)")
    var metricsQueues: String?

    @Option(help: "trace, debug, info, notice, warning, error or critical. (default: info)")
    var logLevel: String?

    @Option(
        help: """
            text, json (an event a line), or auto: JSON into a pipe or a socket, text where people read, that is on a terminal, in \
            a file, and in the journal of systemd. (default: auto)
            """)
    var logFormat: String?

    @Option(help: "A file of `key = value` lines.")
    var config: String?

    @Flag(help: "Shows what holds and where it came from, and runs nothing.")
    var printConfig = false

    /// The node calls itself like this: see `attemptProgram`.
    @Flag(help: .hidden)
    var attempt = false

    /// This program with the arguments of its node, which runs one attempt in place of a node.
    static var attemptProgram: OutsideProgram {
        OutsideProgram(arguments: CommandLine.arguments.dropFirst() + ["--attempt"])
    }

    var flags: [NodeSetting: String] {
        let said: [NodeSetting: String?] = [
            .name: name, .http: http, .readOnly: readOnly, .publicURL: publicURL, .peer: peer, .gossip: gossip,
            .advertise: advertise, .httpCertificate: httpCertificate, .httpCertificateKey: httpCertificateKey,
            .data: data, .work: work, .backups: backups,
            .registry: registry, .seeds: seeds, .cluster: cluster, .slots: slots, .queues: queues, .sync: sync,
            .copies: copies, .minCopies: minCopies, .maxQueued: maxQueued, .maxQueuedBytes: maxQueuedBytes,
            .onSplit: onSplit, .tokens: tokens,
            .clusterKey: clusterKey, .open: open,
            .outbound: outbound, .callbackSecrets: callbackSecrets, .smtp: smtp, .programs: programs,
            .secrets: secrets,
            .registerBytes: registerBytes, .grafana: grafana, .ioUring: ioUring,
            .keepFiles: keepFiles, .metricsQueues: metricsQueues, .logLevel: logLevel, .logFormat: logFormat,
        ]
        return said.compactMapValues { $0 }
    }

    func run() async throws {
        // SIGHUP means "reload", also for a node that has nothing to reload or is still starting.
        if !attempt { _ = WatchedFiles.ignoreHangUp }
        let file = try config.map { path in
            do throws(SettingFile.Unreadable) {
                // `ConfigFile` reports invalid UTF-8 with its line, and ignores it in comments.
                let bytes = TextFile.utf8(Data(try SettingFile.bytes(at: path)))
                return (path: path, text: String(decoding: bytes, as: UTF8.self))
            } catch {
                throw CommandFailure("--config \(path) cannot be read: \(error)", code: error.isTooLarge ? 78 : 1)
            }
        }
        // An attempt speaks to no other node, and must not fail by a file of keys that is being written.
        let flags = attempt ? flags.merging([.clusterKey: ""]) { $1 } : flags
        let sources = SettingSources(flags: flags, environment: ProcessInfo.processInfo.environment, file: file)
        var settings: NodeSettings
        do {
            settings = try NodeSettings(sources, processors: Processors.available)
        } catch {
            for warning in sources.warnings { complain("warning: \(warning)") }
            throw error
        }
        if attempt { throw ExitCode(try await NodeRunner.runAttempt(settings)) }
        if printConfig {
            for warning in sources.warnings { complain("warning: \(warning)") }
            var table = Table(columns: [.init(title: "setting"), .init(title: "value"), .init(title: "from")])
            table.rows = settings.shown.map { setting, value in
                let origin = sources.values[setting]?.origin ?? .standard
                return [Table.Cell(setting.key), Table.Cell(value), Table.Cell(origin.description)]
            }
            return say(table.lines(width: nil, terminal: .output))
        }
        let format = LogFormat(settings.logFormat, journal: ProcessInfo.processInfo.environment["JOURNAL_STREAM"])
        var warnings = sources.warnings
        let lock = try settings.settle(warnings: &warnings)
        try await NodeRunner(settings: settings, format: format, lock: lock).run(warnings)
    }
}
