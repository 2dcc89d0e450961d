import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Applies queue and task type settings to this node's tasks. Also requests and grants credits, each of which allows
/// one task of a rate-limited or concurrency-limited queue to start.
extension OwnedQueue {
    func installSettings(of view: View) {
        keyCredits.install(view, on: self)
        owner.setQueueRules(queueRules(in: view))
        owner.setTypeRules(typeRules(in: view))
        lender.install(view)
    }

    /// Returns the rules that this node enforces for each configured queue.
    ///
    /// A queue's length and size limits are split evenly among the members that are not draining. Each node can thus
    /// accept tasks up to its share without coordination, and forwards further tasks to other nodes. Tasks that a node
    /// takes over in a failover count toward its share, so a queue may temporarily hold less than its limit.
    private func queueRules(in view: View) -> [String: QueueRules] {
        let members = view.members.filter(\.isInService)
        let rank = members.firstIndex { $0.id.name == node.name }
        return Dictionary(
            view.settings.queues.map { queue in
                func localShare(ofLimit limit: UInt64?) -> Int? {
                    limit.map(Int.init(clamping:)).map { limit in
                        // One node stores all messages of a FIFO queue.
                        if queue.sqs?.isFIFO == true { return limit }
                        return rank.map { limit / members.count + ($0 < limit % members.count ? 1 : 0) } ?? 0
                    }
                }
                let rules = QueueRules(
                    isPaused: queue.isPaused, weight: queue.weight,
                    maxLength: localShare(ofLimit: queue.maxLength.map(UInt64.init)),
                    maxBytes: localShare(ofLimit: queue.maxBytes), hasRate: queue.rate != nil,
                    hasConcurrency: queue.concurrency != nil, perKey: queue.perKey)
                return (queue.name, rules)
            }, uniquingKeysWith: { first, _ in first })
    }

    private func typeRules(in view: View) -> [String: TypeRules] {
        Dictionary(
            view.settings.types.compactMap { type in
                let rules = TypeRules(
                    concurrency: type.concurrency.map(Int.init),
                    breaker: type.breaker.map {
                        TypeRules.Breaker(failures: $0.failures, cooldown: .milliseconds(Int64($0.cooldown)))
                    })
                return rules == TypeRules() ? nil : (type.name, rules)
            }, uniquingKeysWith: { first, _ in first })
    }

    // MARK: Lending credits

    /// Handles a request for credits, each of which allows one task of a limited queue to start. `reply` is called
    /// once, within about `Limits.creditWaitTimeout`.
    ///
    /// This node grants nothing unless it is certain that it coordinates the queue's limits, and the wait after a
    /// failover has ended. Until then, the previous coordinator may still be granting credits.
    func handleCreditRequest(
        _ request: CreditRequest, from owner: NodeID, _ reply: @escaping @Sendable (CreditGrant) -> Void
    ) {
        guard let view, request.view == view.number, isAuthoritative, !isDraining,
            let ledger = view.homeLedger(ofQueue: request.queue),
            self.owner.term(of: ledger.id) == ledger.term, self.owner.fencingDelayEnd(of: ledger.id) == nil
        else { return reply(CreditGrant(number: request.number, credits: 0, shortage: .noHome)) }
        lender.grantCredits(for: request, to: owner, reply)
    }

    // MARK: Claiming credits

    /// Requests credits (permissions to start one task) for each limited queue that has ready tasks, from the node that
    /// coordinates that queue's limits.
    ///
    /// - Parameter startCapacity: The number of tasks that could start now.
    func sendCreditRequests(startCapacity: Int) {
        // The running tasks of a ledger between two owners would be missing from the counts in the requests.
        guard let view, !mover.isAwaitingSuccessor else { return }
        let requestedAt = node.now
        for var request in owner.takeCreditRequests(spareCapacity: startCapacity, at: requestedAt) {
            request.view = view.number
            let (queue, requestNumber) = (request.queue, request.number)
            guard let ledger = view.homeLedger(ofQueue: queue), view.isAvailable(ledger) else {
                owner.receive(
                    nil, forQueue: queue, requestNumber: requestNumber, requestSentAt: requestedAt, at: requestedAt)
                continue
            }
            guard let home = node.nodeID(named: ledger.primary.name) else {
                owner.receive(
                    nil, forQueue: queue, requestNumber: requestNumber, requestSentAt: requestedAt, at: requestedAt)
                continue
            }
            let sendClaim = { [self, request] in
                node.rpc.call(.requestCredits, request, at: home, within: Limits.creditWaitTimeout * 2) {
                    [self] result in
                    let grant = node.valueOrLogError(
                        result, at: .request,
                        effect: "the rate and concurrency limit check for queue \(queue) will be retried")
                    applyCreditGrant(
                        grant, forQueue: queue, requestNumber: requestNumber, requestedAt: requestedAt)
                }
            }
            // If this node itself coordinates the queue's limits, send the credit request later. A local call could
            // reply immediately, in the middle of the current scheduling pass.
            if home == node.identity { node.scheduler.executeLater(sendClaim) } else { sendClaim() }
        }
    }

    private func applyCreditGrant(
        _ grant: CreditGrant?, forQueue queue: String, requestNumber: UInt64, requestedAt: Instant
    ) {
        owner.receive(grant, forQueue: queue, requestNumber: requestNumber, requestSentAt: requestedAt, at: node.now)
        scheduleTurn()
    }
}
