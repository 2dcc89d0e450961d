import ApusClientCommands
import ApusHTTPAPI
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import ApusSecurity
import ApusService
import ApusTaskHandlers
import Glibc
import Logging

/// The complete, validated settings of a node. `init(_:processors:)` builds them from flags, environment variables and
/// the configuration file.
struct NodeSettings: Equatable, Sendable {
    /// The node name, which is unique in the cluster and stable across restarts. `AutoNamedDirectory` resolves `auto`.
    /// Default: `node-1`.
    var name: NodeName
    /// The TCP listen address for clients. Default: `127.0.0.1:8000`.
    var http: Address
    /// The TCP listen address for read-only clients. Nil if there is none.
    var readOnly: Address?
    /// The certificate file for HTTPS on `http` and `readOnly`. Nil if clients use plain HTTP.
    var httpCertificate: String?
    /// The file with the certificate's private key. Default: the certificate file.
    var httpCertificateKey: String?
    /// The URLs at which browsers reach the node through its proxies.
    var publicURL: [WebOrigin]
    /// The TCP listen address for other nodes. Default: `127.0.0.1:9000`.
    var peer: Address
    /// The UDP listen address for gossip. Default: `peer`.
    var gossip: Address
    /// The IP address at which other nodes reach this node. `AdvertiseAddress` resolves `auto`. Default: the host of
    /// `peer`.
    var advertise: String
    /// The directory for state that must survive a restart. Default: `apus-data/NAME`.
    var data: String
    /// The directory in which handlers read and write files. Default: `work` in the data directory.
    var work: String
    /// The directory for scheduled backups. Default: `backups` in the data directory.
    var backups: String
    /// The Redis registry. If nil, nodes find each other through seeds and store results themselves.
    var redis: RedisURL?
    /// The file that contains the Redis URL, if the setting names a file.
    var redisFile: String?
    /// The gossip addresses of the nodes to contact first. Hosts may be DNS names.
    var seeds: [Address]
    /// The cluster name, which is also part of the Redis keys. Nodes of another cluster are rejected. Default:
    /// `default`.
    var cluster: String
    /// The cluster key. If nil, other nodes can join without authentication.
    var clusterKey: ClusterKeySetting?
    /// Whether the network is trusted. Default: false.
    var isTrustedNetwork: Bool
    /// The number of tasks that run concurrently, from 1 to 1024. Default: twice the number of processors.
    var slots: Int
    /// The queues whose tasks this node runs. Empty means all queues.
    var queues: [String]
    /// When a task counts as durable on this node's disk. Default: `always`.
    var sync: SyncPolicy
    /// The number of nodes that store each task, from 1 to 5. Only the founder's value counts. Default: 2.
    var replicas: Int
    var minReplicas: Int
    /// The policy for when the quorum is lost and all missing nodes are confirmed to have exited. Default: `survive`.
    var onPartition: NodeConfiguration.PartitionPolicy
    /// The number of unfinished tasks that the node's own ledger accepts before it responds with 503, from 1 to
    /// 100,000,000. Default: 1,000,000.
    var maxQueued: Int
    /// The approximate size limit of those unfinished tasks, from 64 KiB to 1 TiB. Default: 1 GiB.
    var maxQueuedBytes: Int
    /// When clients need an API token. Default: `auto`.
    var tokens: TokenMode
    /// The addresses that handlers may connect to. Default: `private`.
    var outbound: OutboundPolicy
    /// The file with the secrets that sign webhooks.
    var webhookSecretsFile: String?
    /// The webhook signing secrets. If nil, the node rejects tasks with webhooks.
    var webhookSecrets: WebhookSecrets?
    /// The file that contains the URL of the mail server for `email` tasks.
    var mailServerFile: String?
    /// The mail server. If nil, emails are written to the outbox directory.
    var mailServer: MailServer?
    /// The directory of the programs that `exec` tasks may run. Nil if there is none.
    var programs: String?
    /// The directory of the secrets that tasks may reference. Nil if there is none.
    var secrets: SecretDirectory?
    /// How long files that tasks write to the work directory are kept. Zero keeps them forever.
    var fileRetention: Duration
    /// The size limit of the archive of finished tasks: 0, or 1 MiB to 64 GiB. Default: 256 MiB.
    var archiveBytes: Int
    /// Whether the journal may use io_uring. Default: true.
    var usesIOUring: Bool
    /// The URL that the dashboard's charts link to. Nil if they have no link.
    var grafana: String?
    /// The maximum number of queues with their own metrics, from 0 to 1000. Default: 50.
    var metricsQueues: Int
    /// The minimum level of logged events. Default: `info`.
    var logLevel: Logger.Level
    /// The format of the log. Default: `auto`.
    var logFormat: LogFormat.Choice

    enum TokenMode: String, CaseIterable, Sendable {
        /// A token is needed if the cluster requires tokens and the node listens on a non-loopback address.
        case auto
        case required
    }

    static let maxQueuedRange = 1...100_000_000
    static let maxQueuedBytesRange = 65_536...(1 << 40)
    static let replicasRange = 1...Limits.copies
    static let archiveSizeRange = (1 << 20)...(64 << 30)
    static let day = Duration.seconds(86_400)
    static let fileRetentionRange = Duration.seconds(3600)...(day * 36_500)
}

extension NodeSettings {
    /// Parses and validates the given values, and applies defaults for the rest. Throws one error that lists every
    /// problem.
    init(_ sources: SettingSources, processors: Int) throws(SettingsError) {
        var reader = SettingReader(sources)
        name = reader.readNodeName()
        http = reader.readListenAddress(.http, defaultValue: Address(host: "127.0.0.1", port: 8000))
        readOnly =
            reader.isSet(.readOnly)
            ? reader.readListenAddress(.readOnly, defaultValue: Address(host: "127.0.0.1", port: 0)) : nil
        (httpCertificate, httpCertificateKey) = reader.readCertificatePaths()
        publicURL = reader.readList(.publicURL, "URLs in the form https://HOST[:PORT] or http://HOST[:PORT]") {
            WebOrigin($0)
        }
        peer = reader.readListenAddress(.peer, defaultValue: Address(host: "127.0.0.1", port: 9000))
        gossip = reader.readListenAddress(.gossip, defaultValue: peer)
        advertise = reader.readAdvertisedHost(defaultValue: peer.host)
        data = reader.readDirectory(.data, defaultValue: "apus-data/\(name)")
        work = reader.readDirectory(.work, defaultValue: data + "/work")
        backups = reader.readDirectory(.backups, defaultValue: data + "/backups")
        (redisFile, redis) = reader.readRedisURL()
        seeds = reader.readList(.seeds, "HOST:PORT addresses") { Address($0).flatMap { $0.port > 0 ? $0 : nil } }
        cluster = reader.readValue(.cluster, defaultValue: "default", "a name (\(SettingReader.nameRule))") {
            NodeName.isValid($0) ? $0 : nil
        }
        clusterKey = reader.readClusterKey()
        isTrustedNetwork = reader.readBool(.trustedNetwork)
        let defaultSlots = min(max(2 * processors, Limits.slots.lowerBound), Limits.slots.upperBound)
        slots = reader.readInteger(.slots, defaultValue: defaultSlots, in: Limits.slots)
        queues = reader.readList(.queues, "queue names (\(SettingReader.nameRule))") {
            NodeName.isValid($0) ? $0 : nil
        }
        if queues.count > Limits.queuesPerWorker {
            reader.addProblem(
                "--queues lists \(queues.count) queues; list at most \(Limits.queuesPerWorker), or omit it to run all queues"
            )
        }
        sync = reader.readSyncPolicy()
        usesIOUring = !reader.isSet(.ioUring) || reader.readBool(.ioUring)
        replicas = reader.readInteger(.replicas, defaultValue: 2, in: Self.replicasRange)
        minReplicas = reader.readInteger(.minReplicas, defaultValue: 1, in: 1...replicas)
        onPartition = reader.readChoice(.onPartition, defaultValue: .survive)
        maxQueued = reader.readInteger(.maxQueued, defaultValue: 1_000_000, in: Self.maxQueuedRange)
        maxQueuedBytes = reader.readSize(.maxQueuedBytes, defaultValue: 1 << 30, in: Self.maxQueuedBytesRange)
        tokens = reader.readChoice(.tokens, defaultValue: .auto)
        outbound = reader.readChoice(.outbound, defaultValue: .private)
        (webhookSecretsFile, webhookSecrets) = reader.readWebhookSecrets()
        (mailServerFile, mailServer) = reader.readMailServer()
        programs = reader.readProgramsDirectory()
        secrets = reader.readSecretsDirectory(outside: work)
        fileRetention = reader.readValue(
            .fileRetention, defaultValue: Self.day * 30, "0 or a duration from 1h to 36500d, such as 7d"
        ) {
            text in
            Duration(argument: text, bareUnit: Self.day).flatMap {
                $0 == .zero || Self.fileRetentionRange.contains($0) ? $0 : nil
            }
        }
        archiveBytes = reader.readSize(
            .archiveSize, defaultValue: 256 << 20, in: Self.archiveSizeRange, allowsZero: true)
        grafana = reader.readValue(.grafana, defaultValue: nil, "a URL that starts with http:// or https://") {
            text -> String?? in
            text.hasPrefix("http://") || text.hasPrefix("https://") ? .some(text) : .none
        }
        metricsQueues = reader.readInteger(.metricsQueues, defaultValue: 50, in: 0...1000)
        logLevel = reader.readChoice(.logLevel, defaultValue: .info)
        logFormat = reader.readChoice(.logFormat, defaultValue: .auto)

        let confidential: [(NodeSetting, String?)] = [
            (.clusterKey, clusterKey?.file), (.httpCertificateKey, httpCertificateKey), (.redis, redisFile),
            (.redis, redis?.tls?.files.first { $0.name == "key" }?.path), (.webhookSecrets, webhookSecretsFile),
            (.smtp, mailServerFile), (.programs, programs), (.data, data),
            (.backups, reader.isSet(.backups) ? backups : nil),
        ]
        for (setting, path) in confidential { reader.checkPath(path, of: setting, outside: work) }
        reader.checkPath(sources.configPath, from: "--config", outside: work)
        let listeners: [(NodeSetting, Address?)] = [(.http, http), (.readOnly, readOnly), (.peer, peer)]
        for (index, (setting, address)) in listeners.enumerated() {
            guard let address, let other = listeners[..<index].first(where: { $0.1 == address }) else { continue }
            reader.addProblem("\(other.0.flag) and \(setting.flag) are both \(address); use different ports")
        }
        for (setting, address) in [(NodeSetting.peer, peer), (.gossip, gossip)]
        where address.isWildcard && !reader.isSet(.advertise) {
            reader.addProblem(
                "\(setting.flag) \(address) is a wildcard address, which other nodes cannot connect to; add --advertise IP "
                    + "or --advertise auto")
            break
        }
        if advertise == "0.0.0.0" || advertise == "::", reader.isSet(.advertise) {
            reader.addProblem(
                "--advertise \(advertise) is a wildcard address; use an address that other nodes can connect to")
        }
        if !reader.problems.isEmpty { throw SettingsError(problems: reader.problems) }
    }

    /// Returns the value without a unit, if `displayValues` shows the setting with one.
    func plainNumber(of setting: NodeSetting) -> String? {
        switch setting {
        case .maxQueuedBytes: return String(maxQueuedBytes)
        case .archiveSize: return String(archiveBytes)
        case .fileRetention:
            let days = fileRetention.secondsValue / 86_400
            return Int(exactly: days).map { String($0) } ?? String(days)
        default: return nil
        }
    }

    /// Each setting with its value in input syntax, for `--print-config`. Settings without a value show `-`.
    var displayValues: [(setting: NodeSetting, value: String)] {
        NodeSetting.allCases.map { setting in
            switch setting {
            case .name: (setting, name.rawValue)
            case .http: (setting, http.description)
            case .readOnly: (setting, readOnly?.description ?? "-")
            case .httpCertificate: (setting, httpCertificate ?? "-")
            case .httpCertificateKey: (setting, httpCertificateKey ?? "-")
            case .publicURL:
                (setting, publicURL.isEmpty ? "-" : publicURL.map(\.description).joined(separator: ","))
            case .peer: (setting, peer.description)
            case .gossip: (setting, gossip.description)
            case .advertise: (setting, advertise)
            case .data: (setting, data)
            case .work: (setting, work)
            case .backups: (setting, backups)
            case .redis: (setting, redisFile ?? redis?.description ?? "-")
            case .seeds: (setting, seeds.isEmpty ? "-" : seeds.map(\.description).joined(separator: ","))
            case .cluster: (setting, cluster)
            case .clusterKey: (setting, clusterKey.map { $0.file ?? "keys \($0.keys)" } ?? "-")
            case .trustedNetwork: (setting, isTrustedNetwork ? "yes" : "no")
            case .slots: (setting, String(slots))
            case .queues: (setting, queues.isEmpty ? "-" : queues.joined(separator: ","))
            case .sync: (setting, sync.setting)
            case .ioUring: (setting, usesIOUring ? "yes" : "no")
            case .replicas: (setting, String(replicas))
            case .minReplicas: (setting, String(minReplicas))
            case .maxQueued: (setting, String(maxQueued))
            case .maxQueuedBytes: (setting, ByteSize.format(maxQueuedBytes))
            case .onPartition: (setting, onPartition.rawValue)
            case .tokens: (setting, tokens.rawValue)
            case .outbound: (setting, outbound.rawValue)
            // The secrets themselves are never shown.
            case .webhookSecrets: (setting, webhookSecretsFile ?? webhookSecrets?.description ?? "-")
            case .smtp: (setting, mailServerFile ?? mailServer?.description ?? "-")
            case .programs: (setting, programs ?? "-")
            case .secrets: (setting, secrets?.path ?? "-")
            case .fileRetention: (setting, fileRetention.argumentText)
            case .archiveSize: (setting, ByteSize.format(archiveBytes))
            case .grafana: (setting, grafana ?? "-")
            case .metricsQueues: (setting, String(metricsQueues))
            case .logLevel: (setting, logLevel.rawValue)
            case .logFormat: (setting, logFormat.rawValue)
            }
        }
    }
}

extension Address {
    var isWildcard: Bool { host == "0.0.0.0" || host == "::" }
}
