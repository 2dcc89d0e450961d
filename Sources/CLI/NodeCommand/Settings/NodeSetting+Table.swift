import ApusClientCommands
import ApusJournal
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusTaskHandlers
import ApusTaskLedger
import Logging

// The table of node settings. To add a setting:
//
// 1. Add its field to `NodeConfiguration`, or to `NodeSettings` if only the node's host process needs the value.
// 2. Declare it here and list it in `all`.
// 3. Add its `@Option`, with the help text, to `NodeFlags.swift`. `SettingTableTests` fails if the two files disagree.

extension NodeSetting {
    /// Every setting, in the order of `--print-config`.
    static let all: [NodeSetting] = [
        name, http, peer, gossip, advertise, readOnly, sqs, httpCertificate, httpCertificateKey, publicURL,
        data, work, backups,
        redis, seeds, cluster, zone, clusterKey, trustedNetwork,
        slots, queues, sync, ioUring, replicas, minReplicas, maxQueued, maxQueuedBytes, maxMemory, deadLetters,
        onPartition,
        tokens, outbound, webhookSecrets, smtp, programs, secrets,
        fileRetention, archiveSize, grafana, metricsQueues, logLevel, logFormat,
    ]

    /// Every setting, in the order in which values are parsed and their problems are reported. A setting's format and
    /// default may use the values of earlier settings.
    static var parsingOrder: [NodeSetting] {
        func moving(_ moved: [NodeSetting], after anchor: NodeSetting, in order: [NodeSetting]) -> [NodeSetting] {
            order.filter { !moved.contains($0) }.flatMap { $0 == anchor ? [$0] + moved : [$0] }
        }
        let order = moving([peer, gossip, advertise], after: publicURL, in: all)
        return moving([onPartition], after: minReplicas, in: order)
    }

    // MARK: Cluster

    static let name = NodeSetting("name", \.configuration.name, .nodeName, default: NodeSettings.defaultName)
    static let cluster = NodeSetting("cluster", \.configuration.cluster, .clusterName, default: "default")
    static let zone = NodeSetting("zone", \.configuration.zone, .zone, default: nil)
    static let seeds = NodeSetting("seeds", \.configuration.seeds, .seeds, default: [])
    static let redis = NodeSetting("redis", alias: "registry", \.redis, .redisURL, default: ValueOrFile())
    static let replicas = NodeSetting(
        "replicas", alias: "copies", \.configuration.copies, .integerFormat(in: 1...Limits.copies), default: 2)
    static let minReplicas = NodeSetting(
        "min-replicas", alias: "min-copies", \.configuration.minCopies,
        .integerFormat(rangeFrom: { 1...Int($0.configuration.copies) }), default: 1)
    static let onPartition = NodeSetting(
        "on-partition", alias: "on-split", \.configuration.onPartition, .choice, default: .survive)

    // MARK: Network

    static let http = NodeSetting(
        "http", \.configuration.http, .listenAddress, default: Address(host: "127.0.0.1", port: 8000))
    static let readOnly = NodeSetting(
        "read-only", \.configuration.readOnlyHTTP, SettingFormat<Address>.listenAddress.optional, default: nil)
    static let sqs = NodeSetting(
        "sqs", \.configuration.sqs, SettingFormat<Address>.listenAddress.optional, default: nil)
    static let publicURL = NodeSetting("public-url", \.publicURL, .webOrigins, default: [])
    static let peer = NodeSetting(
        "peer", \.configuration.peer, .listenAddress, default: Address(host: "127.0.0.1", port: 9000))
    static let gossip = NodeSetting(
        "gossip", \.configuration.gossip, .listenAddress, defaultFrom: { $0.settings.configuration.peer })
    static let advertise = NodeSetting(
        "advertise", \.configuration.advertise, .advertisedHost, defaultFrom: { $0.settings.configuration.peer.host })

    // MARK: Security

    static let clusterKey = NodeSetting("cluster-key", \.clusterKey, .clusterKey, default: nil)
    static let tokens = NodeSetting(
        "tokens", \.configuration.alwaysRequiresTokens, .booleanFormat(falseKeyword: "auto", trueKeyword: "required"),
        default: false)
    static let trustedNetwork = NodeSetting(
        "trusted-network", alias: "open", \.configuration.isTrustedNetwork, .yesOrNo, default: false)
    static let httpCertificate = NodeSetting("http-certificate", \.httpCertificate, .certificatePath, default: nil)
    static let httpCertificateKey = NodeSetting(
        "http-certificate-key", \.httpCertificateKey, .certificateKeyPath, defaultFrom: { $0.settings.httpCertificate })
    static let outbound = NodeSetting("outbound", \.outbound, .choice, default: .private)
    static let webhookSecrets = NodeSetting(
        "webhook-secrets", alias: "callback-secrets", \.webhookSecrets, .webhookSecrets, default: ValueOrFile())
    static let secrets = NodeSetting("secrets", \.secrets, .secretDirectory, default: nil)

    // MARK: Storage

    static let data = NodeSetting(
        "data", \.configuration.dataDirectory, .createdDirectory,
        defaultFrom: { "apus-data/\($0.settings.configuration.name)" })
    static let work = NodeSetting(
        "work", \.configuration.workDirectory, .createdDirectory,
        defaultFrom: { $0.settings.configuration.dataDirectory + "/work" })
    static let backups = NodeSetting(
        "backups", \.backups, .createdDirectory, defaultFrom: { $0.settings.configuration.dataDirectory + "/backups" })
    static let sync = NodeSetting("sync", \.configuration.sync, .syncPolicy, default: .always)
    static let ioUring = NodeSetting("io-uring", \.configuration.usesIOUring, .yesOrNo, default: true)
    static let fileRetention = NodeSetting(
        "file-retention", alias: "keep-files", \.configuration.fileRetention, .retention,
        default: Duration.seconds(30 * 86_400))
    static let archiveSize = NodeSetting(
        "archive-size", alias: "register-bytes", \.configuration.archiveBytes,
        .byteSizeFormat(in: (1 << 20)...(64 << 30), allowsZero: true), default: 256 << 20)

    // MARK: Tasks

    static let slots = NodeSetting(
        "slots", \.configuration.slots, .integerFormat(in: Limits.slots),
        defaultFrom: { NodeConfiguration.defaultSlots(processors: $0.processors) })
    static let queues = NodeSetting("queues", \.configuration.queues, .queueNames, default: [])
    static let maxQueued = NodeSetting(
        "max-queued", \.configuration.maxQueued, .integerFormat(in: 1...100_000_000), default: 1_000_000)
    static let maxQueuedBytes = NodeSetting(
        "max-queued-bytes", \.configuration.maxQueuedBytes, .byteSizeFormat(in: 65_536...(1 << 40)), default: 1 << 30)
    static let maxMemory = NodeSetting(
        "max-memory", \.configuration.maxMemoryBytes, .memoryLimit, defaultFrom: { $0.memoryLimit })
    static let deadLetters = NodeSetting(
        "dead-letters", \.configuration.retention.deadLetterPolicy, .choice, default: .keep)
    static let smtp = NodeSetting("smtp", \.mailServer, .mailServer, default: ValueOrFile())
    static let programs = NodeSetting("programs", \.programs, .existingDirectory, default: nil)

    // MARK: Monitoring

    static let logLevel = NodeSetting("log-level", \.logLevel, .choice, default: .info)
    static let logFormat = NodeSetting("log-format", \.logFormat, .choice, default: .auto)
    static let metricsQueues = NodeSetting(
        "metrics-queues", \.configuration.metricsQueues, .integerFormat(in: 0...1000), default: 50)
    static let grafana = NodeSetting("grafana", \.configuration.grafana, .webLink, default: nil)
}
