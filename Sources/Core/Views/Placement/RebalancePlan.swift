public import ApusPrimitives

/// Decides when to look for a move, and which backlogs `Placement` sees.
///
/// Backlogs change all the time, and moves that followed them would never end. They are therefore measured once after
/// each change of the members, and forgotten when no move is left. Only the rules that do not depend on the load apply
/// from then on.
public struct RebalancePlan: Sendable {
    private enum Backlogs {
        case unmeasured
        case measured([LedgerID: Int])
        /// A move is wanted, but impossible with these exclusions. The backlogs are measured again when they change.
        case blocked(by: [Placement.Ledger])
        case balanced
    }

    private var members: [NodeID] = []
    private var startsAt = Instant.zero
    private var backlogs = Backlogs.unmeasured
    /// Whether the installed view needs no move.
    private var isSettled = false

    public init() {}

    public mutating func install(_ view: View, at now: Instant) {
        isSettled = false
        let current = view.members.filter(\.isInService).map(\.id)
        guard current != members else { return }
        startsAt = now + (current.count < members.count ? Limits.rebalanceDelayAfterDeparture : Limits.rebalanceDelay)
        (members, backlogs) = (current, .unmeasured)
    }

    /// Returns whether `nextMove` may find a move.
    public func isDue(at now: Instant) -> Bool {
        !isSettled && members.count > 1 && now >= startsAt
    }

    /// Returns the next move, given the installed view's arrangement with the current backlogs and exclusions.
    public mutating func nextMove(in current: Placement) -> LedgerMove? {
        var placement = current
        for index in placement.ledgers.indices { placement.ledgers[index].backlog = 0 }
        let obstacles = placement.ledgers
        var measured = Dictionary(uniqueKeysWithValues: current.ledgers.map { ($0.id, $0.backlog) })
        switch backlogs {
        case .blocked(by: obstacles): return nil
        case .unmeasured, .blocked: backlogs = .measured(measured)
        case .measured(let earlier): measured = earlier
        case .balanced: measured = [:]
        }
        for index in obstacles.indices { placement.ledgers[index].backlog = measured[obstacles[index].id] ?? 0 }
        if let move = placement.nextMove() { return move }

        for index in obstacles.indices { placement.ledgers[index].excluded = [] }
        let isRepairing = obstacles.contains { ledger in
            ledger.replicas.count { current.locations[$0] != nil } < min(current.copies, current.locations.count)
        }
        isSettled = !isRepairing && (placement.ledgers == obstacles || placement.nextMove() == nil)
        if case .measured = backlogs { backlogs = isSettled ? .balanced : .blocked(by: obstacles) }
        return nil
    }
}

extension Limits {
    /// How long the members must stay the same before anything moves.
    static let rebalanceDelay = Duration.seconds(5)
    /// The delay after a node has left. It is longer, because most nodes that leave are only restarting.
    static let rebalanceDelayAfterDeparture = Duration.seconds(30)
}
