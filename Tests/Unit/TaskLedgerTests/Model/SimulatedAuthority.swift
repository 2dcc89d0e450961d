import ApusPrimitives
import ApusTaskLedger

/// The part of a view that describes members and ledgers.
struct SimulatedView {
    struct Ledger: Hashable {
        var id: LedgerID
        var term: Term
        var primary: StoreHolder
        var secondaries: [StoreHolder]
        var founder: StoreHolder

        var replicas: [StoreHolder] { [primary] + secondaries }
    }

    var number: UInt64 = 0
    var members: [NodeID: StoreID] = [:]
    var ledgers: [Ledger] = []
    var nextLedger: UInt32 = 1

    func ledger(_ id: LedgerID) -> Ledger? { ledgers.first { $0.id == id } }
    func member(_ name: NodeName) -> NodeID? { members.keys.first { $0.name == name } }
}

/// Replaces gossip and view agreement with one central authority that follows rule R2. A failover lists only previously
/// listed replicas and raises the term. A learner is listed only after a promotion request for the current view and
/// term.
struct SimulatedAuthority {
    enum Condition { case alive, suspect, gone }

    /// The authority's possibly wrong information about a node.
    struct NodeObservation {
        var id: NodeID
        var store: StoreID
        var condition: Condition
        var isDraining: Bool
    }

    struct LedgerReport: Hashable {
        var ledger: LedgerID
        var term: Term
        var replica: StoreHolder
        var view: UInt64
    }

    private(set) var view = SimulatedView()
    var promotions: Set<LedgerReport> = []
    var failedPromotions: Set<LedgerReport> = []
    var unreachable: Set<LedgerReport> = []
    var drained: Set<LedgerReport> = []
    /// Ledgers that were dropped because all their replicas were lost, or deleted because they were drained.
    private(set) var lost: Set<LedgerID> = []
    /// The highest removed generation of each node. A removed generation never rejoins.
    private var removed: [NodeName: Generation] = [:]

    /// Decides and returns the next view. Returns nil if nothing needs to change.
    mutating func decideNextView(_ observations: [NodeObservation], copies: Int, using random: inout SeededGenerator)
        -> SimulatedView?
    {
        var next = view
        next.number += 1
        var isForced = false
        for node in observations {
            let old = view.member(node.id.name)
            if node.condition == .gone, let old { next.members[old] = nil }
            guard node.condition == .alive, removed[node.id.name].map({ $0 < node.id.generation }) ?? true else {
                continue
            }
            if let old, old != node.id { next.members[old] = nil }
            next.members[node.id] = node.store
        }
        func store(_ name: NodeName) -> StoreID? { next.member(name).flatMap { next.members[$0] } }
        func isAbsent(_ replica: StoreHolder) -> Bool { store(replica.name) != replica.store }
        func isAlive(_ replica: StoreHolder) -> Bool {
            !isAbsent(replica) && observations.contains { $0.id.name == replica.name && $0.condition == .alive }
        }
        func isDraining(_ name: NodeName) -> Bool { observations.contains { $0.id.name == name && $0.isDraining } }
        func isLost(_ replica: StoreHolder) -> Bool {
            observations.contains { $0.id.name == replica.name && $0.condition == .alive && $0.store != replica.store }
        }

        next.ledgers = []
        for ledger in view.ledgers {
            func isUnreachable(_ secondary: StoreHolder) -> Bool {
                unreachable.contains(
                    LedgerReport(ledger: ledger.id, term: ledger.term, replica: secondary, view: view.number))
            }
            var ledger = ledger
            let before = view.member(ledger.primary.name)
            let serves = before != nil && before == next.member(ledger.primary.name) && !isAbsent(ledger.primary)
            let handsOver = serves && isAlive(ledger.primary) && isDraining(ledger.primary.name)
            if drained.contains(
                LedgerReport(ledger: ledger.id, term: ledger.term, replica: ledger.primary, view: view.number)),
                serves, ledger.primary != ledger.founder || isAbsent(ledger.founder)
            {
                lost.insert(ledger.id)
                continue
            }
            if !serves || handsOver {
                var candidates = ledger.replicas.filter(isAlive)
                let staying = candidates.filter { !isDraining($0.name) && !(handsOver && isUnreachable($0)) }
                if handsOver || !staying.isEmpty { candidates = staying }
                // The protocol guarantees that any listed replica can become the primary.
                if let primary = candidates.randomElement(using: &random) {
                    ledger.secondaries = ledger.replicas.filter { $0 != primary && !isAbsent($0) }.sorted()
                    ledger.primary = primary
                    ledger.term = ledger.term.next
                } else if !serves, ledger.replicas.allSatisfy(isLost) {
                    lost.insert(ledger.id)
                    continue
                } else if !serves {
                    next.ledgers.append(ledger)
                    continue
                }
            }
            if serves, ledger.term == view.ledger(ledger.id)?.term {
                ledger.secondaries.removeAll { isAbsent($0) || isUnreachable($0) }
                let (id, term, number) = (ledger.id, ledger.term, view.number)
                let current = { (report: LedgerReport) in
                    report.ledger == id && report.term == term && report.view == number
                }
                if failedPromotions.contains(where: current) { isForced = true }
                for report in promotions.filter({ current($0) && !failedPromotions.contains($0) }).sorted(by: {
                    $0.replica < $1.replica
                })
                where !ledger.replicas.contains(report.replica) {
                    let isFree = !ledger.replicas.contains { $0.name == report.replica.name }
                    if isAlive(report.replica), !isDraining(report.replica.name), isFree {
                        ledger.secondaries.append(report.replica)
                    } else {
                        isForced = true
                    }
                }
                ledger.secondaries.sort()
            }
            if ledger.replicas.count(where: { !isDraining($0.name) }) >= copies {
                ledger.secondaries.removeAll { isDraining($0.name) }
            }
            next.ledgers.append(ledger)
        }
        for id in next.members.keys.sorted() {
            guard let store = next.members[id], !isDraining(id.name) else { continue }
            let holder = StoreHolder(name: id.name, store: store)
            guard isAlive(holder), !next.ledgers.contains(where: { $0.founder == holder }) else { continue }
            next.ledgers.append(
                SimulatedView.Ledger(
                    id: LedgerID(next.nextLedger), term: .first, primary: holder, secondaries: [], founder: holder))
            next.nextLedger += 1
        }
        guard isForced || next.members != view.members || next.ledgers != view.ledgers else { return nil }
        for old in view.members.keys where next.members[old] == nil { removed[old.name] = old.generation }
        view = next
        promotions = []
        failedPromotions = []
        unreachable = []
        drained = []
        return next
    }
}
