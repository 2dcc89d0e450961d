public import ApusPrimitives

/// A node that other nodes contact to find the cluster.
public struct Seed: Hashable, Sendable {
    /// The address as configured. Its host may be a DNS name.
    public var name: Address
    /// The numeric addresses that `name` resolves to. Empty if it has not been resolved yet.
    public var addresses: [Address]

    public init(name: Address, addresses: [Address]) {
        self.name = name
        self.addresses = addresses
    }

    public init(_ address: Address) { self.init(name: address, addresses: [address]) }

    fileprivate var isHostName: Bool { addresses != [name] }
}

extension Address {
    fileprivate var hasIPv6Host: Bool { host.contains(":") }
}

extension NodeContext {
    /// The index of this node in `seeds`, or nil if it is not a seed.
    ///
    /// A seed's host name also matches if it resolves to a local address with this node's port. For example, Debian's
    /// /etc/hosts maps the machine's own name to 127.0.1.1.
    private var ownSeedIndex: Int? {
        let (seeds, me) = (seeds, profile.gossip)
        func isLocal(_ address: Address) -> Bool {
            address.port == me.port
                && (address.host.hasPrefix("127.") || platform.ownHosts?.contains(address.host) ?? false)
        }
        return seeds.firstIndex { $0.addresses.contains(me) }
            ?? seeds.firstIndex { $0.isHostName && $0.addresses.contains(where: isLocal) }
    }

    /// Whether this node is the first configured seed. Without a Redis registry, the first seed bootstraps the cluster.
    /// If that seed's host name resolves to several nodes, as a DNS service name does, only the node with the lowest
    /// address counts as first.
    var isFirstSeed: Bool {
        guard ownSeedIndex == 0, let addresses = seeds.first?.addresses else { return false }
        let me = profile.gossip
        guard addresses.contains(me) else { return true }
        return addresses.allSatisfy { $0.hasIPv6Host != me.hasIPv6Host || $0.host >= me.host }
    }

    /// The seeds, other than this node, that have not reported their view number since `start`. A seed that is known only
    /// from a rumor does not count, because it may belong to a cluster. Must be read on the event loop.
    func missingSeeds(since start: Instant) -> [Seed] {
        let heard = membership.onLoop { $0.members }.filter { $0.reportedAt.map { $0 >= start } ?? false }
        let living = Set(heard.filter(\.state.isLiving).map(\.profile.gossip))
        let own = ownSeedIndex
        return seeds.indices.filter { $0 != own && living.isDisjoint(with: seeds[$0].addresses) }.map { seeds[$0] }
    }

    /// A possible reason why this node finds no cluster, unless its seeds show that all nodes are on this machine.
    var loopbackAdvice: String? {
        guard profile.gossip.isLoopback, seeds.isEmpty || !seeds.allSatisfy(\.name.isLoopback) else { return nil }
        return "other machines cannot reach its loopback address \(profile.gossip), so if the cluster spans machines, "
            + "set --peer to this machine's address"
    }

    /// Why the seeds have not formed a cluster yet, or nil if there are no seeds. Must be read on the event loop.
    var seedBlocker: String? {
        guard let first = seeds.first else { return nil }
        let missing = missingSeeds(since: .zero).map { seed in
            let addresses = seed.addresses.filter { $0 != seed.name }.map { "\($0)" }.joined(separator: ", ")
            return seed.addresses.isEmpty
                ? "\(seed.name) (DNS lookup failed)"
                : "\(seed.name)" + (addresses.isEmpty ? "" : " (at \(addresses))")
        }
        let founder = isFirstSeed ? "\(name) is the first seed, and" : "the first seed, \(first.name),"
        return "\(founder) bootstraps the cluster once a majority of the seeds responds"
            + (missing.isEmpty ? "" : "; \(name) has not heard from \(missing.joined(separator: ", "))")
    }
}
