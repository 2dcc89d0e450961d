public import ApusPrimitives

/// The members that can store large results, which are replicated apart from their ledgers. The replicas follow the
/// first rule of `Placement`: as few as possible share a zone, and then a machine.
public struct ResultHolders: Hashable, Sendable {
    /// The members that are alive and in service, in ascending order.
    public var alive: [StoreHolder]
    /// The members that are suspected of having failed. Their replicas still count, but they receive no new replicas.
    public var suspect: [StoreHolder]
    private let locations: [NodeName: NodeLocation]  // Bound: at most one entry per member.

    public init(alive: [StoreHolder], suspect: [StoreHolder], locations: [NodeName: NodeLocation]) {
        self.alive = alive.indexSorted()
        self.suspect = suspect.indexSorted()
        self.locations = locations
    }

    public func contains(_ holder: StoreHolder) -> Bool { alive.contains(holder) || suspect.contains(holder) }

    /// Returns the first of the candidates that are least likely to fail together with `holders`.
    public func bestCandidate(among candidates: [StoreHolder], joining holders: [StoreHolder]) -> StoreHolder? {
        candidates.min { overlap(of: $0, with: holders) < overlap(of: $1, with: holders) }
    }

    public func lacksReplica(_ holders: [StoreHolder], copies: Int) -> Bool {
        holders.count(where: contains) < min(copies, alive.count)
    }

    /// Returns the replicas to keep and the nodes to which the result should be copied. Returns nil if the result has
    /// enough replicas, and no move would separate them further.
    public func repair(of holders: [StoreHolder], copies: Int) -> (kept: [StoreHolder], candidates: [StoreHolder])? {
        let (usable, others) = (holders.filter(contains), alive.filter { !holders.contains($0) })
        if usable.count < copies, !others.isEmpty { return (usable, others) }
        for holder in usable.reversed() {
            let kept = usable.filter { $0 != holder }
            let current = overlap(of: holder, with: kept)
            let better = others.filter { overlap(of: $0, with: kept) < current }
            if !better.isEmpty { return (kept, better) }
        }
        return nil
    }

    private func overlap(of holder: StoreHolder, with others: [StoreHolder]) -> Overlap {
        locations[holder.name]?.overlap(with: others.lazy.compactMap { locations[$0.name] }) ?? Overlap()
    }
}
