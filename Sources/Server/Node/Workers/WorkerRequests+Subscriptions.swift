import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Subscribes this node to the owners' next ready tasks while workers are waiting, and handles the notifications.
///
/// Each `OfferBook` records where this node is subscribed, so only the owner that sent a notification needs a new
/// subscription, and its response to the next lease request usually includes one. The number of messages per task
/// therefore does not depend on the number of nodes. `WorkerNotifier` is the owner's side.
extension WorkerRequests {
    /// Announces the workers with these interests to the owners at which this node is not subscribed.
    ///
    /// - Parameter needed: the interests whose subscriptions are checked. Nil means all of `interests`.
    func subscribeToOwners(for interests: [OfferInterest], ifNeededBy needed: [OfferInterest]? = nil) {
        guard !interests.isEmpty else { return }
        let now = node.now
        let owners = (needed ?? interests).flatMap {
            offerBooks.value(of: $0, at: now)?.unsubscribedOwners(at: now) ?? []
        }
        if !owners.isEmpty { announceWorkers(with: interests, to: Set(owners).sorted().compactMap(node.nodeID)) }
    }

    private func announceWorkers(with interests: [OfferInterest], to owners: [NodeID]) {
        let demand = waiting.demand(of: interests)
        let reached = owners.filter { node.rpc.notify(.workerDemand, demand, to: $0) }.map(\.name)
        // An owner that runs Apus 1.2 replaces this node's earlier subscription with the new one.
        let types = Set(demand.taskTypes)
        modifyOfferBooks { interest, book in
            book.setSubscribed(interest.typeSet.isSubset(of: types), toOwners: reached, at: node.now)
        }
    }

    /// Renews the subscriptions periodically while workers are waiting. This also recovers from a lost notification.
    func scheduleSubscriptionRenewal() {
        guard demandRenewalTimer == nil, !isStopped, !waiting.isEmpty else { return }
        demandRenewalTimer = node.scheduler.schedule(after: Limits.demandRenewalInterval) { [self] in
            onLoop { $0.renewSubscriptions() }
        }
    }

    private func renewSubscriptions() {
        demandRenewalTimer = nil
        guard !waiting.isEmpty else { return }
        announceWorkers(with: waiting.interests, to: ([node.identity] + node.links.peers.values).sorted())
        scheduleSubscriptionRenewal()
    }

    func handleWakeup(_ wakeup: WorkerWakeup, from owner: NodeID) {
        for worker in wakeup.workers { wakeWorker(worker, needsOwnerContact: true) }
        for worker in wakeup.stopping { endCurrentPoll(of: worker) }
        guard !wakeup.taskTypes.isEmpty else { return }
        let matches = { (interest: OfferInterest) in wakeup.taskTypes.contains(where: interest.typeSet.contains) }
        modifyOfferBooks { interest, book in book.recordNotice(from: owner.name, hasNewTasks: matches(interest)) }
        let interests = waiting.interests
        for interest in interests where matches(interest) { wakeNextWorker(for: interest) }
        // The notification also ended the subscriptions of the workers that wait for other types.
        subscribeToOwners(for: interests.filter { !matches($0) })
    }
}
