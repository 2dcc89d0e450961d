import ApusPrimitives
import ApusTaskLedger

/// Nodes at which workers wait, and for what: they are called when there is something, and ask then.
///
/// A call is no grant, so nothing is lost with it: a node says every few seconds again what its workers wait for. Each call uses up
/// what its node has said.
struct WaitingDesks {
    private struct Waiting {
        let desk: NodeID
        let interest: WorkerInterest
        let until: Instant
    }

    /// Who was called last stands last.
    private var waiting: [Waiting] = []

    /// Tasks that they would take.
    var wanted: Int { waiting.reduce(0) { $0 + Int($1.interest.wanted) } }

    mutating func wait(_ desk: NodeID, for interest: WorkerInterest, until: Instant) {
        let place = waiting.firstIndex { $0.desk.name == desk.name }
        let entry = Waiting(desk: desk, interest: interest, until: until)
        if interest.wanted == 0 {
            if let place { waiting.remove(at: place) }
        } else if let place {
            waiting[place] = entry
        } else {
            waiting.append(entry)
        }
    }

    /// Whom to call, with the types that he is called for.
    ///
    /// - Parameter count: how many ready tasks there are: no more nodes are called than that.
    mutating func take(upTo count: Int, at now: Instant, where mayHave: (String) -> Bool) -> [(NodeID, [String])] {
        guard !waiting.isEmpty else { return [] }
        waiting.removeAll { $0.until <= now }
        var called: [(NodeID, [String])] = []
        for entry in waiting where called.count < count {
            let types = entry.interest.taskTypes.filter(mayHave)
            if !types.isEmpty { called.append((entry.desk, types)) }
        }
        waiting.removeAll { entry in called.contains { $0.0 == entry.desk } }
        return called
    }
}

/// What the workers at a node wait for, together.
struct WorkerInterest: Hashable, Sendable {
    var taskTypes: [String]
    var wanted: UInt32
}
