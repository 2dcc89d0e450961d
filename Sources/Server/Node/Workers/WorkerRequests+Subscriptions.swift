import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Subscribes this node to the owners' next ready tasks while workers are waiting, and handles the notifications.
///
/// Each `OfferBook` records where this node is subscribed. A notification ends only the subscriptions that it names, and
/// the owner's response to the next lease request usually renews them. The cost of a task therefore depends neither on the
/// number of nodes nor on the workers that wait for other tasks. `WorkerNotifier` is the owner's side.
extension WorkerRequests {
    /// Announces the waiting workers with these interests to the owners at which this node is not subscribed.
    func subscribeToOwners(for interests: [OfferInterest]) {
        var owners: Set<NodeName> = []
        let unsubscribed = interests.filter { interest in
            guard waiting.next(for: interest) != nil else { return false }
            let missing = offerBooks.value(of: interest, at: node.now)?.unsubscribedOwners(at: node.now) ?? []
            owners.formUnion(missing)
            return !missing.isEmpty
        }
        announceWorkers(with: unsubscribed, to: owners.indexSorted().compactMap(node.nodeID))
    }

    private func announceWorkers(with interests: [OfferInterest], to owners: [NodeID]) {
        for demand in WorkerInterest.messages(for: interests, wanted: waiting.wanted) {
            let reached = owners.filter { node.rpc.notify(.workerDemand, demand, to: $0) }.map(\.name)
            for interest in demand.interests {
                offerBooks.modifyValue(of: interest) { $0.setSubscribed(true, toOwners: reached, at: node.now) }
            }
        }
    }

    /// Renews the subscriptions periodically while workers are waiting. This also recovers from a lost notification.
    func scheduleSubscriptionRenewal() {
        guard demandRenewalTimer == nil, !isStopped, !waiting.isEmpty else { return }
        demandRenewalTimer = node.scheduler.schedule(after: Limits.demandRenewalInterval) { [self] in
            renewSubscriptions()
        }
    }

    private func renewSubscriptions() {
        demandRenewalTimer = nil
        guard !waiting.isEmpty else { return }
        announceWorkers(with: waiting.interests, to: ([node.identity] + node.links.peers.values).indexSorted())
        scheduleSubscriptionRenewal()
    }

    func handleWakeup(_ wakeup: WorkerWakeup, from owner: NodeID) {
        for worker in wakeup.workers { wakeWorker(worker, needsOwnerContact: true) }
        for worker in wakeup.stopping { endCurrentPoll(of: worker) }
        for interest in wakeup.interests {
            offerBooks.modifyValue(of: interest) { $0.recordNotice(from: owner.name, hasNewTasks: true) }
            wakeNextWorker(for: interest)
        }
    }
}
