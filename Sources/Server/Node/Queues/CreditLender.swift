import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Enforces the cluster-wide rate and concurrency limits of the queues that this node coordinates. Other nodes request
/// credits here, and each credit allows one task to start. The decisions are made by the `QueueHome` state machine.
final class CreditLender {
    /// Identifies a pending credit request by its queue and the requesting node.
    private struct Claimant: Hashable {
        var queue: String
        var owner: NodeID
    }

    typealias Reply = @Sendable (CreditGrant) -> Void

    private let node: NodeContext
    private let alarm: Alarm<Instant>
    private var home = QueueHome()
    /// The current term of each ledger that makes this node a queue's coordinator. Each limited queue maps to one
    /// ledger, and the primary of that ledger coordinates the queue's limits.
    private var homeTerms: [LedgerID: Term] = [:]  // Bound: at most one entry per ledger of the view.
    /// Bound: at most one entry per limited queue and node.
    private var claimants: [Claimant: (number: UInt64, reply: Reply)] = [:]

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    func stop() { alarm.cancel() }

    func install(_ view: View) {
        var responses: [QueueHome.Response] = []
        home.install(
            refreshCoordinatedQueueLimits(for: view),
            ledgerTerms: Dictionary(
                view.ledgers.filter(view.isAvailable).map { ($0.id, $0.term) }, uniquingKeysWith: { first, _ in first }),
            listedLedgers: Set(view.ledgers.map(\.id)), members: Set(view.members.map(\.id)), at: node.now,
            into: &responses)
        sendCreditGrants(responses)
    }

    /// Returns the rate and concurrency limits of the queues that this node coordinates in `view`. Each such queue maps
    /// to a ledger of which this node is the primary. If one of those ledgers has a new term, all credit state is
    /// reset, because state from an earlier term is invalid.
    private func refreshCoordinatedQueueLimits(for view: View) -> [String: QueueHome.Rules] {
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
            // Reset the state of all queues, not only the affected ones. Term changes are rare, and a reset slows task
            // starts only briefly.
            if terms.contains(where: { homeTerms[$0.key] != nil && homeTerms[$0.key] != $0.value }) {
                resetCreditsAndRejectPendingRequests()
            }
            homeTerms = terms
        }
        return rules
    }

    private func resetCreditsAndRejectPendingRequests() {
        home.clear()
        for claimant in claimants.keys.indexSorted(by: { ($0.queue, $0.owner) < ($1.queue, $1.owner) }) {
            guard let waiting = claimants.removeValue(forKey: claimant) else { continue }
            waiting.reply(CreditGrant(number: waiting.number, credits: 0, shortage: .noHome))
        }
    }

    func grantCredits(for request: CreditRequest, to owner: NodeID, _ reply: @escaping Reply) {
        let claimant = Claimant(queue: request.queue, owner: owner)
        if let earlier = claimants[claimant] {
            guard earlier.number < request.number else {
                return reply(CreditGrant(number: request.number, credits: 0, shortage: .noHome))
            }
            earlier.reply(CreditGrant(number: earlier.number, credits: 0, shortage: .noHome))
        }
        claimants[claimant] = (request.number, reply)
        var responses: [QueueHome.Response] = []
        home.receive(request, from: owner, at: node.now, into: &responses)
        sendCreditGrants(responses)
    }

    private func sendCreditGrants(_ responses: [QueueHome.Response]) {
        for decision in responses {
            let claimant = Claimant(queue: decision.queue, owner: decision.owner)
            guard let waiting = claimants[claimant], waiting.number == decision.grant.number else { continue }
            claimants[claimant] = nil
            waiting.reply(decision.grant)
        }
        guard let due = home.nextDeadline else { return }
        alarm.set(for: due, after: max(due - node.now, .microseconds(100))) { [self] in
            var responses: [QueueHome.Response] = []
            home.respondToDueRequests(at: node.now, into: &responses)
            sendCreditGrants(responses)
        }
    }
}

extension View {
    func homeLedger(ofQueue queue: String) -> LedgerAssignment? {
        ledger(shards[KeyShard(of: queue, in: .queue).rawValue])
    }
}
