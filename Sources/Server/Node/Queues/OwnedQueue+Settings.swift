import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Applies queue and task type settings to this node, both as an owner of tasks and as the home of queues.
extension OwnedQueue {
    func installSettings(of view: View) {
        owner.setQueueRules(queueRules(in: view))
        owner.setTypeRules(typeRules(in: view))
        node.lender.install(view)
    }

    /// Returns this node's rules for each configured queue. Length and size limits are split evenly among the members
    /// that are not draining, so a node can accept tasks without coordination, and forwards them once its share is used
    /// up. Tasks inherited in a failover count toward the share, so a queue may temporarily hold less than its limit.
    private func queueRules(in view: View) -> [String: QueueRules] {
        let members = view.members.filter { !$0.isDraining }
        let rank = members.firstIndex { $0.id.name == node.name }
        return Dictionary(
            view.settings.queues.map { queue in
                func localShare(ofLimit limit: UInt64?) -> Int? {
                    limit.map(Int.init(clamping:)).map { limit in
                        rank.map { limit / members.count + ($0 < limit % members.count ? 1 : 0) } ?? 0
                    }
                }
                let rules = QueueRules(
                    isPaused: queue.isPaused, weight: queue.weight,
                    maxLength: localShare(ofLimit: queue.maxLength.map(UInt64.init)),
                    maxBytes: localShare(ofLimit: queue.maxBytes), hasRate: queue.rate != nil,
                    hasConcurrency: queue.concurrency != nil)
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

    /// Handles a credit claim from a peer or from this node. `reply` is called once, within about
    /// `Limits.creditWaitTimeout`.
    ///
    /// A node lends nothing unless it is certain to be the home and the ledger's fencing delay has ended, because
    /// another node may still be lending.
    func handleCreditRequest(
        _ claim: CreditRequest, from owner: NodeID, _ reply: @escaping @Sendable (CreditGrant) -> Void
    ) {
        guard let view, claim.view == view.number, isAuthoritative, !isDraining,
            let ledger = view.homeLedger(ofQueue: claim.queue),
            self.owner.term(of: ledger.id) == ledger.term, self.owner.fencedUntil(ledger.id) == nil
        else { return reply(CreditGrant(number: claim.number, credits: 0, shortage: .noHome)) }
        node.lender.grantCredits(for: claim, to: owner, reply)
    }

    // MARK: Claiming credits

    /// Requests credits from the homes of the limited queues that have ready tasks.
    ///
    /// - Parameter spare: The number of tasks that could start now.
    func sendCreditRequests(for spare: Int) {
        guard let view else { return }
        let sent = node.now
        for var claim in owner.takeCreditRequests(spare: spare, at: sent) {
            claim.view = view.number
            let (queue, number) = (claim.queue, claim.number)
            guard let ledger = view.homeLedger(ofQueue: queue), view.isAvailable(ledger) else {
                owner.receive(nil, of: queue, number: number, sent: sent, at: sent)
                continue
            }
            guard let home = node.nodeID(named: ledger.primary.name) else {
                owner.receive(nil, of: queue, number: number, sent: sent, at: sent)
                continue
            }
            let sendClaim = { @Sendable [self, claim] in
                node.rpc.call(.requestCredits, claim, at: home, within: Limits.creditWaitTimeout * 2) { [self] result in
                    let loan = node.valueOrLog(
                        result, at: .request,
                        "the rate and concurrency limit check for queue \(queue) will be retried")
                    onLoop { $0.handleCreditGrant(loan, of: queue, number, sent) }
                }
            }
            // Defer a claim to this node itself, because the reply could otherwise arrive in the middle of this turn.
            if home == node.identity { node.scheduler.execute(sendClaim) } else { sendClaim() }
        }
    }

    private func handleCreditGrant(_ loan: CreditGrant?, of queue: String, _ number: UInt64, _ sent: Instant) {
        owner.receive(loan, of: queue, number: number, sent: sent, at: node.now)
        scheduleTurn()
    }
}
