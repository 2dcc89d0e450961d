public import ApusPrimitives

/// Decides where replicas, owners and voters belong. It performs no I/O, and equal inputs give equal decisions.
///
/// One arrangement is better than another if it wins the first of these comparisons in which the two differ:
///
/// 1. Fewer pairs of a ledger's replicas share a zone, and then a machine (`Overlap`).
/// 2. The replicas of home ledgers, which receive the new tasks, are spread more evenly over the nodes, and then over
///    the zones.
/// 3. The nodes own more equal backlogs.
/// 4. The nodes store more equal backlogs.
///
/// Evenness is measured by the sum of squares. Every move leads to a better arrangement, so moves come to an end as
/// long as the inputs stay the same. Voters and large results follow the first rule only.
public struct Placement: Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        /// The owner, followed by the other replicas.
        public var replicas: [NodeName]
        public var isHome: Bool
        /// The number of unfinished tasks.
        public var backlog = 0
        /// The nodes to which the ledger cannot move at present.
        public var excluded: Set<NodeName> = []  // Bound: at most one entry per member.
    }

    /// The nodes that may hold replicas.
    public var locations: [NodeName: NodeLocation]  // Bound: at most one entry per member.
    public var ledgers: [Ledger]
    public var copies: Int

    /// Returns `candidates` in the order in which they should get a missing replica of a ledger.
    public func rank(_ candidates: [StoreHolder], forReplicaOf id: LedgerID) -> [StoreHolder] {
        guard let ledger = ledgers.first(where: { $0.id == id }) else { return candidates }
        var counts: [NodeName: Int] = [:]
        for other in ledgers where other.isHome == ledger.isHome {
            for name in other.replicas { counts[name, default: 0] += 1 }
        }
        // Each owner prefers the names after its own, so that owners that choose at the same time choose differently.
        func rank(of name: NodeName) -> (Overlap, Int, Int, NodeName) {
            (overlap(of: name, with: ledger.replicas), counts[name] ?? 0, name > ledger.replicas[0] ? 0 : 1, name)
        }
        return candidates.indexSorted { rank(of: $0.name) < rank(of: $1.name) }
    }

    /// Returns the move that makes a node the ledger's owner, in place of the replica that the ledger misses least.
    public func move(of id: LedgerID, toOwner owner: NodeName) -> LedgerMove {
        let replicas = ledgers.first { $0.id == id }?.replicas ?? []
        func redundancy(of name: NodeName) -> (Overlap, Int) {
            (
                overlap(of: name, with: replicas.filter { $0 != owner } + [owner]),
                ledgers.count { $0.replicas.contains(name) }
            )
        }
        let removed = replicas.filter { $0 != owner }.max { redundancy(of: $0) < redundancy(of: $1) }
        return LedgerMove(ledger: id, owner: owner, added: replicas.contains(owner) ? nil : owner, removed: removed)
    }

    /// Returns the next move towards a better arrangement, or nil if none is worthwhile.
    public func nextMove() -> LedgerMove? { MoveSearch(self).bestMove() }

    /// Returns whether the node could replace a secondary that shares a zone or a machine with another replica.
    public func wouldSeparateReplicas(of ledger: Ledger, ifMovedTo name: NodeName) -> Bool {
        ledger.replicas.dropFirst().contains { secondary in
            let kept = ledger.replicas.filter { $0 != secondary }
            return overlap(of: name, with: kept) < overlap(of: secondary, with: kept)
        }
    }

    func overlap(of name: NodeName, with others: [NodeName]) -> Overlap {
        locations[name]?.overlap(with: others.lazy.filter { $0 != name }.compactMap { locations[$0] }) ?? Overlap()
    }

    /// Chooses the voters, and returns their indices in `candidates`.
    ///
    /// A smaller set wins if only that set keeps its majority when a zone or a machine is lost. The current voters stay
    /// unless another set is strictly better, so planners that know different candidates do not undo each other's views.
    ///
    /// - Parameters:
    ///   - currentCount: The number of leading candidates that are voters now.
    ///   - sizes: The permitted numbers of voters.
    static func voters(among candidates: [NodeLocation], currentCount: Int, sizes: [Int]) -> [Int] {
        func overlap(of index: Int, with others: [Int]) -> Overlap {
            candidates[index].overlap(with: others.lazy.map { candidates[$0] })
        }
        func cost(of voters: [Int]) -> (Int, Int, Int, Overlap) {
            let overlaps = voters.map { overlap(of: $0, with: voters) }
            return (
                overlaps.contains { 2 * $0.zone >= voters.count } ? 1 : 0,
                overlaps.contains { 2 * $0.machine >= voters.count } ? 1 : 0, -voters.count,
                overlaps.reduce(Overlap(), +)
            )
        }
        var spread: [Int] = []
        while spread.count < sizes.max() ?? 0,
            let next = candidates.indices.filter({ !spread.contains($0) }).min(by: {
                overlap(of: $0, with: spread) < overlap(of: $1, with: spread)
            })
        {
            spread.append(next)
        }
        let current = sizes.contains(currentCount) ? [Array(0..<currentCount)] : []
        return (current + sizes.map { Array(spread.prefix($0)) }).min { cost(of: $0) < cost(of: $1) } ?? []
    }
}

extension Placement {
    /// Describes a view's arrangement, without backlogs.
    public init(_ view: View, zoneOf zone: (NodeID) -> String?) {
        locations = view.locations(zoneOf: zone)
        let homes = view.homeLedgers
        ledgers = view.ledgers.filter(view.isAvailable).map {
            Ledger(
                id: $0.id, replicas: $0.replicas.map(\.name), isHome: homes[$0.primary] == $0.id)
        }
        copies = Int(view.settings.copies)
    }
}

/// A change of one ledger's placement. The new replica is added first, and the old one is removed last.
public struct LedgerMove: Hashable, Sendable {
    public var ledger: LedgerID
    /// The owner after the move, which may be the current one.
    public var owner: NodeName
    public var added: NodeName?
    public var removed: NodeName?

    public init(ledger: LedgerID, owner: NodeName, added: NodeName? = nil, removed: NodeName? = nil) {
        self.ledger = ledger
        self.owner = owner
        self.added = added
        self.removed = removed
    }
}

extension View {
    /// Returns the locations of the members in service.
    public func locations(zoneOf zone: (NodeID) -> String?) -> [NodeName: NodeLocation] {
        Dictionary(
            uniqueKeysWithValues: members.filter(\.isInService).map {
                ($0.id.name, NodeLocation(zone: zone($0.id), machine: $0.profile.peer.host))
            })
    }

    /// Returns whether a ledger's new primary took over in a planned move rather than a failover: the former primary is
    /// still in service, and was not dropped for an unreadable replica.
    public func isPlannedMove(of id: LedgerID, after previous: View) -> Bool {
        guard let before = previous.ledger(id), let after = ledger(id),
            let process = previous.primaryProcess(of: before)
        else { return false }
        return member(process)?.isInService == true
            && after.replicas.count >= min(before.replicas.count, Int(settings.copies))
    }
}
