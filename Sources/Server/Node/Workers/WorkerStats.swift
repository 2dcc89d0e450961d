import ApusPrimitives

/// Worker totals for this node's metrics. The values of all nodes add up to the cluster's totals.
struct WorkerStats: Sendable {
    /// The number of responsive workers that poll this node.
    var count = 0
    var slots = 0
    var stuck = 0
    /// The number of this node's tasks that are leased to workers.
    var busy = 0
}

/// Log messages about workers, one for each kind of problem.
enum WorkerWarnings {
    static func stuckHandlerWarnings(for workers: [WorkerSnapshot]) -> [String] {
        let stuckWorkers = workers.filter { !$0.isUnresponsive && ($0.info.stuck ?? 0) > 0 }
        guard !stuckWorkers.isEmpty else { return [] }
        let slotSummary = formatList(of: stuckWorkers) {
            "\($0.info.stuck ?? 0) of \($0.info.slots ?? $0.limit) slots on \($0.nameAndHost)"
        }
        return [
            "handlers are still running after their attempts ended, and hold \(slotSummary); the worker's log shows where they are stuck, "
                + "and restarting the worker frees the slots"
        ]
    }

    static func sharedNameWarnings(for workers: [WorkerSnapshot]) -> [String] {
        let shared = workers.filter(\.isNameShared)
        guard !shared.isEmpty else { return [] }
        return [
            "several worker processes use the same name (\(formatList(of: shared) { "\($0.name)" })), so they lose each other's leases and tasks run "
                + "twice; give each process a unique name"
        ]
    }

    private static func formatList(
        of workers: [WorkerSnapshot], describingEachWith describeWorker: (WorkerSnapshot) -> String
    ) -> String {
        let named = workers.indexSorted { $0.name < $1.name }.prefix(Limits.workersPerWarning).map(describeWorker)
            .joined(
                separator: ", ")
        let remainder = workers.count - Limits.workersPerWarning
        return remainder > 0 ? "\(named) and \(remainder) more" : named
    }
}

extension WorkerSnapshot {
    fileprivate var nameAndHost: String { info.host.map { "\(name) (\($0))" } ?? "\(name)" }
}

extension Limits {
    /// The maximum number of workers that one warning names.
    fileprivate static let workersPerWarning = 3
}
