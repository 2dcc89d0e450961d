import ApusPrimitives
import ApusTaskLedger
import ApusWire

extension OwnedQueue {
    /// What workers have of this node's tasks, wherever they ask.
    var shares: [WorkerShare] {
        var runs: [NodeName: [WorkerShare.Run]] = [:]
        for ledger in owner.ownedLedgers {
            for id in owner.copy(of: ledger)?.state.leased ?? [] {
                // Leases of nodes do not end by silence.
                guard let record = owner.task(id), let lease = record.lease, lease.silence != nil else { continue }
                runs[lease.holder.name, default: []].append(
                    WorkerShare.Run(
                        task: id, taskType: record.spec.type,
                        since: lease.isStarted ? record.startedAt ?? lease.at : lease.at))
            }
        }
        return runs.sorted { $0.key < $1.key }.prefix(Limits.toldWorkers).map { worker, runs in
            WorkerShare(
                worker: worker, count: UInt32(clamping: runs.count),
                runs: Array(runs.sorted { ($0.since, $0.task) < ($1.since, $1.task) }.prefix(Limits.toldRuns)))
        }
    }

    var workerFigures: WorkerFigures {
        let there = node.attendance.notes(at: node.now).filter { !$0.isSilent }
        return WorkerFigures(
            count: there.count, slots: there.reduce(0) { $0 + Int($1.card.slots ?? $1.limit) },
            stuck: there.reduce(0) { $0 + Int($1.card.stuck ?? 0) }, busy: shares.reduce(0) { $0 + Int($1.count) })
    }

    /// Workers that ask here, and need somebody to look at them.
    var workerComplaints: (hanging: [String], shared: [String]) {
        let workers = node.attendance.notes(at: node.now)
        return (WorkerTrouble.hanging(workers), WorkerTrouble.shared(workers))
    }
}

/// Sums for the metrics. Those of all nodes add up to the cluster's.
struct WorkerFigures: Sendable {
    /// Of those that ask here and are not silent.
    var count = 0
    var slots = 0
    var stuck = 0
    /// Of the tasks of this node.
    var busy = 0
}

/// Log messages about workers, one for each kind of problem.
enum WorkerTrouble {
    static func hanging(_ workers: [WorkerNote]) -> [String] {
        let hanging = workers.filter { !$0.isSilent && ($0.card.stuck ?? 0) > 0 }
        guard !hanging.isEmpty else { return [] }
        let places = list(hanging) { "\($0.card.stuck ?? 0) of \($0.card.slots ?? $0.limit) slots on \($0.place)" }
        return [
            "handlers are still running after their attempts ended, and hold \(places); the worker's log shows where they are stuck, "
                + "and restarting the worker frees the slots"
        ]
    }

    static func shared(_ workers: [WorkerNote]) -> [String] {
        let shared = workers.filter(\.isShared)
        guard !shared.isEmpty else { return [] }
        return [
            "several worker processes use the same name (\(list(shared) { "\($0.name)" })), so they lose each other's leases and tasks run "
                + "twice; give each process a unique name"
        ]
    }

    private static func list(_ workers: [WorkerNote], _ text: (WorkerNote) -> String) -> String {
        let named = workers.sorted { $0.name < $1.name }.prefix(Limits.namedWorkers).map(text).joined(separator: ", ")
        let rest = workers.count - Limits.namedWorkers
        return rest > 0 ? "\(named) and \(rest) more" : named
    }
}

extension WorkerNote {
    fileprivate var place: String { card.host.map { "\(name) (\($0))" } ?? "\(name)" }
}

extension Limits {
    /// Workers that one sentence names.
    fileprivate static let namedWorkers = 3
}
