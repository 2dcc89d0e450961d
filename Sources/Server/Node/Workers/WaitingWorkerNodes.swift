import ApusPrimitives
import ApusTaskLedger

/// Nodes at which workers wait, and for what: they are called when there is something, and ask then.
///
/// A call is no grant, so nothing is lost with it: a node says every few seconds again what its workers wait for. Each call uses up
/// what its node has said.
struct WaitingWorkerNodes {
    private struct Waiting {
        let node: NodeID
        let interest: WorkerInterest
        let until: Instant
    }

    /// Who was called last stands last.
    private var waiting: [Waiting] = []

    /// Tasks that they would take.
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

    /// Whom to call, with the types that he is called for.
    ///
    /// - Parameter count: how many ready tasks there are: no more nodes are called than that.
    mutating func takeNodesToNotify(upTo count: Int, at now: Instant, where mayHave: (String) -> Bool) -> [(
        NodeID, [String]
    )] {
        guard !waiting.isEmpty else { return [] }
        waiting.removeAll { $0.until <= now }
        var selected: [(NodeID, [String])] = []
        for entry in waiting where selected.count < count {
            let types = entry.interest.taskTypes.filter(mayHave)
            if !types.isEmpty { selected.append((entry.node, types)) }
        }
        waiting.removeAll { entry in selected.contains { $0.0 == entry.node } }
        return selected
    }
}

/// What the workers at a node wait for, together.
struct WorkerInterest: Hashable, Sendable {
    var taskTypes: [String]
    var wanted: UInt32
}
