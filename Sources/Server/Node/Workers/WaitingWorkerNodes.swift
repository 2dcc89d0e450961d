import ApusPrimitives
import ApusTaskLedger

/// Tracks, on a task owner, the nodes that have subscribed to its next ready task on behalf of their workers.
///
/// A node subscribes with a `WorkerInterest` message, or by requesting offers when the owner has none. A notification
/// ends all of the node's subscriptions. A lost notification is harmless, because it grants no task, and a node with
/// waiting workers subscribes again every second.
struct WaitingWorkerNodes {
    private struct Subscriber {
        let node: NodeID
        /// The number of tasks that the node's workers would take.
        var wanted = 0
        var interests: [(interest: OfferInterest, until: Instant)] = []  // Bound: `Limits.offerBooks`, plus one.
    }

    /// In the order of subscription. A notified node is removed, and goes to the end when it subscribes again.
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
        subscribers[index].interests.removeAll { $0.until <= now || $0.interest == interest }
        if subscribers[index].interests.count > Limits.offerBooks { subscribers[index].interests.removeFirst() }
        subscribers[index].interests.append((interest, now + Limits.workerInterestLifetime))
    }

    mutating func removeExpired(at now: Instant) {
        subscribers.removeAll { $0.interests.last.map { $0.until <= now } ?? true }
    }

    /// Returns up to `limit` subscribers for which a task is ready, each with its matching interests.
    func nodes(upTo limit: Int, where hasReadyTask: (NodeName, OfferInterest) -> Bool) -> [(NodeID, [OfferInterest])] {
        var found: [(NodeID, [OfferInterest])] = []
        for subscriber in subscribers where found.count < limit {
            let matching = subscriber.interests.map(\.interest).filter { hasReadyTask(subscriber.node.name, $0) }
            if !matching.isEmpty { found.append((subscriber.node, matching)) }
        }
        return found
    }

    mutating func remove(_ node: NodeID) { subscribers.removeAll { $0.node == node } }
}

/// The task types, and the total number of tasks, that the workers at one node are waiting for.
struct WorkerInterest: Hashable, Sendable {
    var taskTypes: [String]
    var wanted: UInt32
}

extension Limits {
    /// How long an owner keeps a subscription that is not renewed.
    static let workerInterestLifetime = subscriptionValidity + .seconds(1)
}
