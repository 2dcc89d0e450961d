import ApusPrimitives
import ApusTaskLedger

/// Tracks, on a task owner, which nodes have workers that are waiting for tasks, and for which task types. When a
/// matching task is ready, the owner notifies such a node, and the node then requests a lease.
///
/// A notification removes the node's registration. A lost notification is harmless, because it grants no task, and each
/// node registers again every few seconds.
struct WaitingWorkerNodes {
    private struct Waiting {
        let node: NodeID
        let interest: WorkerInterest
        let until: Instant
    }

    /// The nodes with waiting workers, in registration order. A notified node is removed, and goes to the end when it
    /// registers again.
    private var waiting: [Waiting] = []

    /// The total number of tasks that the waiting workers would take.
    var wanted: Int { waiting.reduce(0) { $0 + Int($1.interest.wanted) } }

    mutating func register(_ node: NodeID, for interest: WorkerInterest, until: Instant) {
        let index = waiting.firstIndex { $0.node.name == node.name }
        let entry = Waiting(node: node, interest: interest, until: until)
        if interest.wanted == 0 {
            if let index { waiting.remove(at: index) }
        } else if let index {
            waiting[index] = entry
        } else {
            waiting.append(entry)
        }
    }

    /// Removes and returns the nodes to notify of ready tasks, each with its matching task types.
    ///
    /// - Parameter count: The number of ready tasks, which is the maximum number of nodes to return.
    mutating func takeNodesToNotify(upTo count: Int, at now: Instant, where mayHaveReadyTasksOfType: (String) -> Bool)
        -> [(
            NodeID, [String]
        )]
    {
        guard !waiting.isEmpty else { return [] }
        waiting.removeAll { $0.until <= now }
        var selected: [(NodeID, [String])] = []
        for entry in waiting where selected.count < count {
            let types = entry.interest.taskTypes.filter(mayHaveReadyTasksOfType)
            if !types.isEmpty { selected.append((entry.node, types)) }
        }
        waiting.removeAll { entry in selected.contains { $0.0 == entry.node } }
        return selected
    }
}

/// The task types, and the total number of tasks, that the workers at one node are waiting for.
struct WorkerInterest: Hashable, Sendable {
    var taskTypes: [String]
    var wanted: UInt32
}
