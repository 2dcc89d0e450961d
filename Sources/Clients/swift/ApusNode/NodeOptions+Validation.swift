import ApusEventLoop
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusRegistry
import ApusSecurity

extension NodeHost.Settings {
    /// Validates the options of an embedded node, by the same syntax as the settings of `apus node`.
    init(_ options: NodeOptions) throws(InvalidOption) {
        if let problem = options.environmentProblem { throw InvalidOption(description: problem) }
        let origins = try options.publicURLs.map { (text) throws(InvalidOption) in
            try SettingSyntax.webOrigin.value(of: text, option: "publicURLs")
        }
        var redis: RedisURL?
        do { redis = try options.redis.map { try RedisSetting($0).readURL() } } catch {
            throw InvalidOption(description: "redis: \(error)")
        }
        var key: ClusterKeySetting?
        do throws(KeyRing.Invalid) { key = try options.clusterKey.map(ClusterKeySetting.init) } catch {
            throw InvalidOption(description: "clusterKey: the key file \(error)")
        }
        self.init(try NodeConfiguration(options), redis: redis, clusterKey: key, publicOrigins: origins)
    }
}

extension NodeConfiguration {
    fileprivate init(_ options: NodeOptions) throws(InvalidOption) {
        let name = try SettingSyntax.nodeName.value(of: options.name, option: "name")
        // Unlike `apus node`, this accepts any characters, because existing data directories may have such a name.
        guard (1...Limits.nameBytes).contains(options.cluster.utf8.count) else {
            throw InvalidOption(
                description:
                    "cluster: the name must be 1 to \(Limits.nameBytes) bytes long, got \(options.cluster.utf8.count)")
        }
        let slots = options.slots ?? Self.defaultSlots(processors: Processors.available)
        guard Limits.slots.contains(slots) else {
            throw InvalidOption(
                description:
                    "slots: must be between \(Limits.slots.lowerBound) and \(Limits.slots.upperBound), got \(slots)")
        }
        let http = try SettingSyntax.listenAddress.value(of: options.http, option: "http")
        let peer = try SettingSyntax.listenAddress.value(of: options.peer, option: "peer")
        guard http != peer else { throw InvalidOption(description: "peer: `http` is \(peer) too; use another port") }
        let host = try SettingSyntax.advertisedHost.value(of: options.advertise ?? peer.host, option: "advertise")
        // Other nodes cannot connect to a wildcard address.
        let advertised = Address(host: host, port: peer.port).isWildcard ? AdvertiseAddress.automatic : host
        let seeds = try options.seeds.map { (text) throws(InvalidOption) in
            try SettingSyntax.seed.value(of: text, option: "seeds")
        }
        let data = options.data ?? "apus-data/\(name)"
        self.init(
            name: name, cluster: options.cluster, http: http, peer: peer, gossip: peer, advertise: advertised,
            dataDirectory: data, workDirectory: data + "/work", seeds: seeds, slots: slots, maxQueued: 1_000_000)
        listenInAdvertisedAddressFamily()
        isTrustedNetwork = options.isTrustedNetwork
        alwaysRequiresTokens = options.requiresTokens
        zone = try SettingSyntax.zone.value(of: options.zone ?? "", option: "zone")
        guard let text = options.maxMemory, ByteSize.parse(text) != 0 else { return }
        guard let bytes = ByteSize.parse(text), Self.memoryLimits.contains(bytes) else {
            throw InvalidOption(description: "maxMemory: expected 0 or a size from 128M to 64T, got \"\(text)\"")
        }
        maxMemoryBytes = bytes
    }
}

extension SettingSyntax {
    fileprivate func value(of text: String, option: String) throws(InvalidOption) -> Value {
        guard let value = parse(text) else {
            throw InvalidOption(description: "\(option): expected \(expected), got \"\(text)\"")
        }
        return value
    }
}
