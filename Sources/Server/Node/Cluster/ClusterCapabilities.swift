import ApusEventLoop
import ApusPrimitives
import Synchronization

/// The task types and queues that other nodes and workers serve, as far as this node knows. Callable from any thread.
final class ClusterCapabilities: Sendable {
    private struct State {
        /// The task types and queues that each peer runs. A peer that has been down for less than a day is expected
        /// back, so tasks of its types are still accepted.
        var peers = Table<NodeName, (process: NodeID, types: Set<String>, queues: [String])>(
            "task_types_of_nodes", limit: 4 * Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        /// The union of all types in `peers`.
        var typesOfOthers: Set<String> = []  // Bound: the types in `peers`.
        var typesOfWorkers: Set<String> = []  // Bound: `Limits.workerTypes`.

        mutating func recomputeTypesOfOthers(at now: Instant) {
            typesOfOthers = peers.unexpiredEntries(at: now).reduce(into: []) { $0.formUnion($1.value.types) }
        }
    }

    private let clock: any Scheduler
    private let state = Mutex(State())

    init(clock: any Scheduler) { self.clock = clock }

    /// The task types that any other node runs, or ran within the last day.
    var taskTypesOfOthers: Set<String> { state.withLock { $0.typesOfOthers } }

    /// The task types that workers serve or recently served.
    var taskTypesOfWorkers: Set<String> {
        get { state.withLock { $0.typesOfWorkers } }
        set { state.withLock { $0.typesOfWorkers = newValue } }
    }

    /// Returns the task types that a process has advertised, or nil if it has not advertised any yet.
    func taskTypes(of id: NodeID) -> Set<String>? {
        state.withLock { [now = clock.now] state in
            state.peers.value(of: id.name, at: now).flatMap { $0.process == id ? $0.types : nil }
        }
    }

    /// Returns the queues that a process has advertised. Empty means all queues.
    func queues(of id: NodeID) -> [String] {
        state.withLock { [now = clock.now] state in
            state.peers.value(of: id.name, at: now).flatMap { $0.process == id ? $0.queues : nil } ?? []
        }
    }

    func setTaskTypes(_ types: Set<String>, in queues: [String], of id: NodeID) {
        state.withLock { [now = clock.now] state in
            state.peers.set(id.name, to: (id, types, queues), at: now)
            state.recomputeTypesOfOthers(at: now)
        }
    }

    /// Removes the task types of nodes that have been gone for a day.
    ///
    /// - Parameter linked: The nodes whose entries are renewed, because a node advertises only once per link.
    func expireDepartedNodes(except linked: [NodeName]) {
        state.withLock { [now = clock.now] state in
            for name in linked { state.peers.renew(name, at: now) }
            state.peers.removeExpired(at: now)
            state.recomputeTypesOfOthers(at: now)
        }
    }

    var tableStats: TableStats { state.withLock { [now = clock.now] in $0.peers.stats(at: now) } }
}
