public import ApusPrimitives

/// A node by which others find the cluster.
public struct Seed: Hashable, Sendable {
    /// As it was given: its host may be a name.
    public var name: Address
    /// All that the name stands for, in digits; empty: the name service does not know it yet.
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
    /// Which of the seeds this node is itself; nil: none.
    ///
    /// A name may lead to an address that only this machine knows: Debian's /etc/hosts gives 127.0.1.1 to the machine's own.
    private var ownSeedIndex: Int? {
        let (seeds, me) = (seeds, profile.gossip)
        func isLocal(_ address: Address) -> Bool {
            address.port == me.port && (address.host.hasPrefix("127.") || ownHosts?.contains(address.host) ?? false)
        }
        return seeds.firstIndex { $0.addresses.contains(me) }
            ?? seeds.firstIndex { $0.isHostName && $0.addresses.contains(where: isLocal) }
    }

    /// The first one founds the cluster where no registry says who does. One name may stand for many nodes, as that of a service
    /// does: then the one with the least address.
    var isFirstSeed: Bool {
        guard ownSeedIndex == 0, let addresses = seeds.first?.addresses else { return false }
        let me = profile.gossip
        guard addresses.contains(me) else { return true }
        return addresses.allSatisfy { $0.hasIPv6Host != me.hasIPv6Host || $0.host >= me.host }
    }

    /// Of the others, those at whose addresses no living member is. On the loop.
    var missingSeeds: [Seed] {
        let living = Set(
            components.membership.onLoop { $0.members }.filter(\.state.isLiving).map(\.profile.gossip))
        let own = ownSeedIndex
        return seeds.indices.filter { $0 != own && living.isDisjoint(with: seeds[$0].addresses) }.map { seeds[$0] }
    }

    /// Why there is no cluster yet, where seeds alone are to find it; nil: there are none. On the loop.
    var seedBlocker: String? {
        guard let first = seeds.first else { return nil }
        let missing = missingSeeds.map { seed in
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
