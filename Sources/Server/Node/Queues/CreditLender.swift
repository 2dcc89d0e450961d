import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Lends credits for the rate-limited and concurrency-limited queues whose home is this node, by driving `QueueHome`.
///
/// `@unchecked`: accessed only on the event loop.
final class CreditLender: @unchecked Sendable {
    /// The queue and the owner of a pending credit claim.
    private struct Claimant: Hashable {
        var queue: String
        var owner: NodeID
    }

    typealias Reply = @Sendable (CreditGrant) -> Void

    private let node: NodeContext
    private let alarm: Alarm<Instant>
    private var home = QueueHome()
    /// The terms of the ledgers that make this node the home of a queue.
    private var homeTerms: [LedgerID: Term] = [:]  // Bound: one entry per ledger of the view.
    private var claimants: [Claimant: (number: UInt64, reply: Reply)] = [:]  // Bound: one entry per configured queue and owner.

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    func stop() { alarm.cancel() }

    func install(_ view: View) {
        var decisions: [QueueHome.Response] = []
        home.install(
            updateHomeRules(for: view),
            ledgers: Dictionary(
                view.ledgers.filter(view.isAvailable).map { ($0.id, $0.term) }, uniquingKeysWith: { first, _ in first }),
            listed: Set(view.ledgers.map(\.id)), members: Set(view.members.map(\.id)), at: node.now, into: &decisions)
        sendCreditGrants(decisions)
    }

    /// Returns the limits of the queues whose home is this node. Resets the home if a ledger's term changed, because
    /// state from an earlier term is invalid.
    private func updateHomeRules(for view: View) -> [String: QueueHome.Rules] {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        var rules: [String: QueueHome.Rules] = [:]
        var terms: [LedgerID: Term] = [:]
        for queue in view.settings.queues where queue.rate != nil || queue.concurrency != nil {
            guard let ledger = view.homeLedger(ofQueue: queue.name), ledger.primary == me,
                view.member(node.identity) != nil
            else { continue }
            terms[ledger.id] = ledger.term
            rules[queue.name] = QueueHome.Rules(rate: queue.rate, concurrency: queue.concurrency)
        }
        if terms != homeTerms {
            // Resetting all queues is acceptable, because term changes are rare and an empty home is only briefly
            // slower.
            if terms.contains(where: { homeTerms[$0.key] != nil && homeTerms[$0.key] != $0.value }) {
                clearQueueHomeState()
            }
            homeTerms = terms
        }
        return rules
    }

    private func clearQueueHomeState() {
        home.clear()
        for claimant in claimants.keys.sorted(by: { ($0.queue, $0.owner) < ($1.queue, $1.owner) }) {
            guard let waiting = claimants.removeValue(forKey: claimant) else { continue }
            waiting.reply(CreditGrant(number: waiting.number, credits: 0, shortage: .noHome))
        }
    }

    func grantCredits(for claim: CreditRequest, to owner: NodeID, _ reply: @escaping Reply) {
        let claimant = Claimant(queue: claim.queue, owner: owner)
        if let earlier = claimants[claimant] {
            guard earlier.number < claim.number else {
                return reply(CreditGrant(number: claim.number, credits: 0, shortage: .noHome))
            }
            earlier.reply(CreditGrant(number: earlier.number, credits: 0, shortage: .noHome))
        }
        claimants[claimant] = (claim.number, reply)
        var decisions: [QueueHome.Response] = []
        home.receive(claim, by: owner, at: node.now, into: &decisions)
        sendCreditGrants(decisions)
    }

    private func sendCreditGrants(_ decisions: [QueueHome.Response]) {
        for decision in decisions {
            let claimant = Claimant(queue: decision.queue, owner: decision.owner)
            guard let waiting = claimants[claimant], waiting.number == decision.grant.number else { continue }
            claimants[claimant] = nil
            waiting.reply(decision.grant)
        }
        guard let due = home.nextDeadline else { return }
        alarm.set(for: due, after: max(due - node.now, .microseconds(100))) { [self] in
            var decisions: [QueueHome.Response] = []
            home.serveAllWaiters(at: node.now, into: &decisions)
            sendCreditGrants(decisions)
        }
    }
}

extension View {
    func homeLedger(ofQueue queue: String) -> LedgerAssignment? {
        ledger(shards[Int(KeyShard(of: queue, in: .queue).rawValue)])
    }
}
