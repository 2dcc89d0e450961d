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

/// What one node is told before it starts. Made by `init(_:processors:)` from what was said, complete and consistent.
struct NodeSettings: Equatable, Sendable {
    /// Unique in the cluster, the same after a restart; `auto`: to be found (`OwnFolder`). `node-1`
    var name: NodeName
    /// Where clients are listened to (TCP). `127.0.0.1:8000`
    var http: Address
    /// Where those are listened to who only look (TCP). Nil: nowhere.
    var readOnly: Address?
    /// The file of the certificate for HTTPS, at `http` and `readOnly`. Nil: clients speak plainly.
    var httpCertificate: String?
    /// The file of its key: the same file, if it is not said.
    var httpCertificateKey: String?
    /// What browsers call the node behind its proxies.
    var publicURL: [WebOrigin]
    /// Where other nodes are listened to (TCP). `127.0.0.1:9000`
    var peer: Address
    /// Where gossip is listened to (UDP): as `peer`, if it is not said.
    var gossip: Address
    /// The numeric host that others reach this node at: as `peer`, if it is not said; `auto`: to be found (`OwnAddress`).
    var advertise: String
    /// What must survive a restart. `apus-data/NAME`
    var data: String
    /// Where handlers read and write files: `work` in the data folder, if it is not said.
    var work: String
    /// Where schedules write backups: `backups` in the data folder, if it is not said.
    var backups: String
    /// Nil: members are found by seeds, results are kept by the nodes only.
    var redis: RedisURL?
    /// The file that has its address.
    var redisFile: String?
    /// Gossip addresses to begin with; the host may be a name.
    var seeds: [Address]
    /// Nodes of another cluster are refused; also part of the registry's keys. `default`
    var cluster: String
    /// Nil: other nodes are let in without one.
    var clusterKey: ClusterKeySetting?
    /// The network is trusted. `no`
    var isTrustedNetwork: Bool
    /// Tasks that run at a time: 1...1024. Twice the number of processors.
    var slots: Int
    /// The slots run tasks of these queues only; none: of all.
    var queues: [String]
    /// When a task counts as durable on this node's disk. `always`
    var sync: SyncPolicy
    /// How many nodes hold each task: 1...5. Counts at the node that founds the cluster. 2
    var replicas: Int
    var minReplicas: Int
    /// What this node does when no majority is left and all that are missing are proven to be gone. `survive`
    var onPartition: NodeConfiguration.PartitionPolicy
    /// Open tasks that the node's own ledger takes before it answers 503: 1...100,000,000. 1,000,000
    var maxQueued: Int
    /// About how many bytes they may take: 65,536...2^40. 2^30
    var maxQueuedBytes: Int
    /// When clients need a token. `auto`
    var tokens: TokenMode
    /// Which addresses handlers may connect to. `private`
    var outbound: OutboundPolicy
    /// The file with the secrets that callbacks are signed with.
    var webhookSecretsFile: String?
    /// What is in it. Nil: the node takes no tasks with callbacks.
    var webhookSecrets: WebhookSecrets?
    /// The file that says which server takes the mails of `email`.
    var mailServerFile: String?
    /// Nil: they go into the outbox.
    var mailServer: MailServer?
    /// The folder of the programs that tasks of type `exec` may run. Nil: none.
    var programs: String?
    /// The folder of the secrets that tasks may name. Nil: none.
    var secrets: SecretDirectory?
    /// Zero keeps files forever.
    var fileRetention: Duration
    /// What the register of ended tasks may take: 0, or 1 MiB to 64 GiB. 256 MiB
    var archiveBytes: Int
    /// Whether the journal may use io_uring. `yes`
    var usesIOUring: Bool
    /// Where plots link to. Nil: nowhere.
    var grafana: String?
    /// Queues that have metrics of their own: 0...1000. 50
    var metricsQueues: Int
    /// `info`
    var logLevel: Logger.Level
    /// `auto`
    var logFormat: LogFormat.Choice

    enum TokenMode: String, CaseIterable, Sendable {
        /// If the cluster requires them, and the node listens beyond its machine.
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
    /// Understands what was said, and fills in the rest. Throws everything that is wrong with it.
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

    /// The value without a unit, if `shown` prints the setting with one.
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

    /// Each setting with its value as it would be said, for `--print-config`. Settings without a value show `-`.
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
            // Never what is in it.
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
