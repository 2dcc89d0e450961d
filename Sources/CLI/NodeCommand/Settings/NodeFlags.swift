import ApusClientCommands
import ArgumentParser

// The flags of `apus node`, in the groups that `--help` shows. Every value is a string, because `NodeSettings` parses
// flags, environment variables and the configuration file in the same way.

/// A group of flags in which every property is an `@Option` of type `String?`, named after the key or alias of a
/// `NodeSetting` in camel case.
protocol SettingFlags: ParsableArguments {}

extension SettingFlags {
    /// The value of each flag that the user gave, keyed by the setting's name or alias. The flags are found by
    /// reflection, so a new option needs no extra code here.
    var options: [String: String] {
        var options: [String: String] = [:]
        for case (let label?, let option as Option<String?>) in Mirror(reflecting: self).children {
            guard let value = option.wrappedValue else { continue }
            // The storage of the wrapped property `publicURL` has the label `_publicURL`, and its key is `public-url`.
            let name = label.dropFirst().lowercased()
            guard let key = NodeSetting.allKeys.first(where: { $0.replacing("-", with: "") == name }) else {
                preconditionFailure("the option \(label) is not in the table of settings")
            }
            options[key] = value
        }
        return options
    }
}

struct ClusterFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            """
            Node name, which must be unique in the cluster and stay the same across restarts. `hostname` uses the \
            machine's name, and `auto` generates one; the data directory keeps either. (default: node-1)
            """, valueName: "name"))
    var name: String?

    @Option(
        help: ArgumentHelp(
            "Cluster name. Nodes join only a cluster with the same name. (default: default)", valueName: "name"))
    var cluster: String?

    @Option(
        help: ArgumentHelp(
            """
            Failure zone of this node, such as its availability zone or rack. Replicas and voters are spread across \
            zones. (default: none)
            """, valueName: "name"))
    var zone: String?

    @Option(
        help: ArgumentHelp(
            "Comma-separated gossip addresses (HOST:PORT) of nodes to join. (default: none)", valueName: "addresses"))
    var seeds: String?

    @Option(
        help: ArgumentHelp(
            """
            Redis server for node discovery and results: redis://HOST:PORT/DATABASE, rediss:// for TLS, or a file \
            that contains the URL. (default: none)
            """, valueName: "url"))
    var redis: String?

    @Option(
        help: ArgumentHelp(
            """
            Number of nodes that store each task, from 1 to 5. Only the value on the node that bootstraps the \
            cluster counts. (default: 2)
            """, valueName: "n"))
    var replicas: String?

    @Option(
        help: ArgumentHelp(
            """
            Reject submissions with 503 if fewer nodes than this can store them. At most --replicas. (default: 1)
            """, valueName: "n"))
    var minReplicas: String?

    @Option(
        help: ArgumentHelp(
            """
            What to do when the quorum is lost and all missing nodes are confirmed to have exited: `survive` \
            continues without them, and `stop` waits for them or for `apus recover`. A two-node cluster with Redis \
            uses Redis as a tiebreaker instead. (default: survive)
            """, valueName: "policy"))
    var onPartition: String?
}

struct NetworkFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            "Listen address for the HTTP API and the dashboard. (default: 127.0.0.1:8000)", valueName: "address"))
    var http: String?

    @Option(
        help: ArgumentHelp("Additional listen address for read-only HTTP access. (default: none)", valueName: "address")
    )
    var readOnly: String?

    @Option(
        help: ArgumentHelp(
            "Listen address for Amazon SQS clients, such as 127.0.0.1:9324. (default: none)", valueName: "address"))
    var sqs: String?

    @Option(
        name: .customLong("public-url"),
        help: ArgumentHelp(
            """
            Comma-separated URLs at which browsers reach this node through a proxy, such as \
            https://queue.example.com. (default: none)
            """, valueName: "urls"))
    var publicURL: String?

    @Option(help: ArgumentHelp("TCP listen address for other nodes. (default: 127.0.0.1:9000)", valueName: "address"))
    var peer: String?

    @Option(help: ArgumentHelp("UDP listen address for gossip. (default: same as --peer)", valueName: "address"))
    var gossip: String?

    @Option(
        help: ArgumentHelp(
            """
            IP address at which other nodes reach this node. `auto` uses the local address that routes to Redis or \
            the seeds. (default: the host of --peer)
            """, valueName: "ip"))
    var advertise: String?
}

struct SecurityFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            """
            Key file from `apus key new`, identical on all nodes. APUS_CLUSTER_KEY may also contain the key itself. \
            The file is reloaded every 10s and on SIGHUP. Without a key, anyone who can reach --peer can join the \
            cluster. (default: none)
            """, valueName: "file"))
    var clusterKey: String?

    @Option(
        help: ArgumentHelp(
            """
            When clients need an API token: `required` means always, and `auto` means if the cluster requires tokens \
            and this node listens on a non-loopback address. (default: auto)
            """, valueName: "mode"))
    var tokens: String?

    @Option(
        help: ArgumentHelp(
            """
            Treat the network as trusted: do not warn about unauthenticated access, and join a cluster that has no \
            key even if this node has one. (default: no)
            """, valueName: "yes|no"))
    var trustedNetwork: String?

    @Option(
        help: ArgumentHelp(
            """
            PEM file with a certificate and its chain, which enables HTTPS. The file is reloaded every 10s and on \
            SIGHUP. (default: none)
            """, valueName: "file"))
    var httpCertificate: String?

    @Option(
        help: ArgumentHelp(
            "PEM file with the certificate's private key. (default: same as --http-certificate)", valueName: "file"))
    var httpCertificateKey: String?

    @Option(
        help: ArgumentHelp(
            """
            Addresses that `http` tasks and webhooks may connect to: `public` allows only public addresses, \
            `private` also allows private and loopback addresses, and `any` also allows link-local and cloud \
            metadata addresses. (default: private)
            """, valueName: "scope"))
    var outbound: String?

    @Option(
        help: ArgumentHelp(
            """
            File with the secrets that sign webhooks (whsec_...), one per line and identical on all nodes. List \
            several to rotate them. APUS_WEBHOOK_SECRETS may also contain the secrets themselves. Without secrets, \
            webhooks are disabled. (default: none)
            """, valueName: "file"))
    var webhookSecrets: String?

    @Option(
        help: ArgumentHelp(
            """
            Directory with one file for each secret that tasks may reference, and a file named `allow` that lists \
            where each secret may be sent. (default: none)
            """, valueName: "directory"))
    var secrets: String?
}

struct StorageFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            "Directory for the journal and other persistent state. (default: apus-data/NAME)", valueName: "directory"))
    var data: String?

    @Option(
        help: ArgumentHelp(
            "Directory in which task handlers read and write files. (default: DATA/work)", valueName: "directory"))
    var work: String?

    @Option(help: ArgumentHelp("Directory for scheduled backups. (default: DATA/backups)", valueName: "directory"))
    var backups: String?

    @Option(
        help: ArgumentHelp(
            """
            When to sync the journal to disk. `always` syncs before acknowledging a task, so the task survives a \
            power loss. `interval` syncs within 100ms, or within another period as in `interval:250ms`. `never` \
            leaves syncing to the operating system, so tasks survive a process crash but not a power loss. (default: \
            always)
            """, valueName: "policy"))
    var sync: String?

    @Option(
        help: ArgumentHelp(
            "Write the journal with io_uring if the kernel allows it. (default: yes)", valueName: "yes|no"))
    var ioUring: String?

    @Option(
        help: ArgumentHelp(
            """
            How long to keep the images and emails that tasks write to the work directory, such as 12h or 7d. A \
            number without a unit means days, and 0 keeps them forever. (default: 30d)
            """, valueName: "duration"))
    var fileRetention: String?

    @Option(
        help: ArgumentHelp(
            "Maximum disk space for the archive of finished tasks. 0 disables it. (default: 256M)", valueName: "size"))
    var archiveSize: String?
}

struct TaskFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            "Number of tasks to run concurrently, from 1 to 1024. (default: 2 per CPU core)", valueName: "n"))
    var slots: String?

    @Option(
        help: ArgumentHelp(
            """
            Comma-separated queues whose tasks this node runs. It still accepts submissions for every queue. \
            (default: all)
            """, valueName: "names"))
    var queues: String?

    @Option(
        help: ArgumentHelp(
            "Reject submissions with 503 when this node has this many unfinished tasks. (default: 1000000)",
            valueName: "n"))
    var maxQueued: String?

    @Option(
        help: ArgumentHelp(
            """
            Reject submissions with 503 when this node's unfinished tasks reach about this size, such as 512M or 2G. \
            (default: 1G)
            """, valueName: "size"))
    var maxQueuedBytes: String?

    @Option(
        help: ArgumentHelp(
            """
            Memory limit of this node, at least 128M, or 0 for none. Submissions are rejected with 503 early enough \
            to leave room for a failover. (default: the limit of the container or service)
            """, valueName: "size"))
    var maxMemory: String?

    @Option(
        help: ArgumentHelp(
            """
            What to do when dead letters take too much space: `keep` rejects submissions once the node is full, and \
            `evict` deletes the oldest beyond a quarter of its capacity. (default: keep)
            """, valueName: "policy"))
    var deadLetters: String?

    @Option(
        help: ArgumentHelp(
            """
            Mail server for `email` tasks: smtp://HOST:PORT, or a file that contains the URL, which may then include \
            USER:PASSWORD@. Without a server, emails are written to WORK/outbox. (default: none)
            """, valueName: "url"))
    var smtp: String?

    @Option(
        help: ArgumentHelp(
            "Directory of the programs that `exec` tasks may run. (default: none)", valueName: "directory"))
    var programs: String?
}

struct MonitoringFlags: SettingFlags {
    @Option(
        help: ArgumentHelp(
            "Log level: trace, debug, info, notice, warning, error or critical. (default: info)", valueName: "level"))
    var logLevel: String?

    @Option(
        help: ArgumentHelp(
            """
            Format: text, json or auto. `auto` writes JSON to pipes and sockets, and text to terminals, files and the \
            systemd journal. (default: auto)
            """, valueName: "format"))
    var logFormat: String?

    @Option(
        help: ArgumentHelp(
            """
            Maximum number of queues with their own metrics. Further queues share the label `other`. (default: \
            50)
            """, valueName: "n"))
    var metricsQueues: String?

    @Option(
        help: ArgumentHelp(
            """
            URL that the dashboard's charts link to. It may contain {type}, {queue}, {from} and {to}. (default: \
            none)
            """, valueName: "url"))
    var grafana: String?
}

/// Flags for the former names of settings. They are separate options, so that a conflict between a setting and its
/// alias can be detected.
struct AliasFlags: SettingFlags {
    @Option(help: NodeSetting.redis.aliasHelp)
    var registry: String?

    @Option(help: NodeSetting.replicas.aliasHelp)
    var copies: String?

    @Option(help: NodeSetting.minReplicas.aliasHelp)
    var minCopies: String?

    @Option(help: NodeSetting.onPartition.aliasHelp)
    var onSplit: String?

    @Option(help: NodeSetting.trustedNetwork.aliasHelp)
    var open: String?

    @Option(help: NodeSetting.webhookSecrets.aliasHelp)
    var callbackSecrets: String?

    @Option(help: NodeSetting.fileRetention.aliasHelp)
    var keepFiles: String?

    @Option(help: NodeSetting.archiveSize.aliasHelp)
    var registerBytes: String?
}
