import ApusPrimitives
import ApusTaskLedger

/// Tracks, on a task owner, the nodes that have subscribed to its next ready task on behalf of their workers.
///
/// A node subscribes with a `WorkerInterest` message, or by requesting offers when the owner has none. A notification
/// ends the subscriptions that it names. A lost notification is harmless, because it grants no task, and a node with
/// waiting workers subscribes again every second.
struct WaitingWorkerNodes {
    private struct Subscriber {
        let node: NodeID
        /// The number of tasks that the node's workers would take.
        var wanted = 0
        var interests = BoundedTable<OfferInterest, Void>(
            "subscriptions", limit: Limits.workers, age: Limits.workerInterestLifetime, whenFull: .dropOldest)
    }

    /// In the order of subscription. A notified node goes to the end.
    private var subscribers: [Subscriber] = []  // Bound: one entry per member.

    /// The total number of tasks that the subscribers' workers would take.
    var wanted: Int { subscribers.reduce(0) { $0 + $1.wanted } }

    /// Adds or renews a subscription.
    ///
    /// - Parameter wanted: Computes the number of tasks that the node's workers would take, from the previous number.
    mutating func subscribe(_ node: NodeID, to interest: OfferInterest, at now: Instant, wanted: (Int) -> Int) {
        let index = subscribers.firstIndex { $0.node.name == node.name } ?? subscribers.count
        if index == subscribers.count { subscribers.append(Subscriber(node: node)) }
        if subscribers[index].node != node { subscribers[index] = Subscriber(node: node) }
        subscribers[index].wanted = wanted(subscribers[index].wanted)
        subscribers[index].interests.set(interest, to: (), at: now)
    }

    mutating func removeExpired(at now: Instant) {
        for index in subscribers.indices { subscribers[index].interests.removeExpired(at: now) }
        subscribers.removeAll { $0.interests.count == 0 }
    }

    func hasSubscriber(to interest: OfferInterest, at now: Instant) -> Bool {
        subscribers.contains { $0.interests.value(of: interest, at: now) != nil }
    }

    /// Returns up to `limit` subscriptions to the given interests that satisfy `isDue`, grouped by node.
    func subscriptions(
        to interests: [OfferInterest], upTo limit: Int, at now: Instant, where isDue: (NodeName, OfferInterest) -> Bool
    ) -> [(NodeID, [OfferInterest])] {
        var found: [(NodeID, [OfferInterest])] = []
        var count = 0
        for subscriber in subscribers where count < limit {
            var due: [OfferInterest] = []
            for interest in interests where count < limit && subscriber.interests.value(of: interest, at: now) != nil {
                guard isDue(subscriber.node.name, interest) else { continue }
                due.append(interest)
                count += 1
            }
            if !due.isEmpty { found.append((subscriber.node, due)) }
        }
        return found
    }

    mutating func endSubscriptions(of node: NodeID, to interests: [OfferInterest]) {
        guard let index = subscribers.firstIndex(where: { $0.node == node }) else { return }
        var subscriber = subscribers.remove(at: index)
        for interest in interests { subscriber.interests.remove(interest) }
        if subscriber.interests.count > 0 { subscribers.append(subscriber) }
    }

    mutating func remove(_ node: NodeID) { subscribers.removeAll { $0.node == node } }
}

extension Limits {
    /// How long an owner keeps a subscription that is not renewed.
    static let workerInterestLifetime = subscriptionValidity + .seconds(1)
}
