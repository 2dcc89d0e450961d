import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the metrics history and the task archive at the end of a run against the committed ledger entries.
///
/// - The history counts no more accepted or completed tasks than really existed, even after failovers, restarts and
///   replication.
/// - Each line of the archive has the correct outcome for its run, and no run has two lines.
struct TaskArchiveChecker: Sendable {
    private var sums = HistoryAggregate()
    private(set) var lines: [ArchiveEntry] = []

    /// Fetches the history and up to three pages of the archive, as a client would.
    init(querying service: any ClusterService, around time: Timestamp) async {
        let span = Duration.seconds(3600 * 900)
        sums = await service.history.metricsHistory(
            matching: HistoryQuery(from: time - span, until: time + span, resolution: .hour)
        )
        .sums
        var query = ArchiveQuery(limit: 300)
        for _ in 0..<3 {
            let page = await service.history.archivedTasks(matching: query).page
            lines += page.tasks
            guard let next = page.next else { break }
            query.before = next
        }
    }

    var completed: Int { sums.rows.reduce(0) { $0 + Int($1.stats.completed) } }

    func firstMismatch(with ledgers: [LedgerHistory]) -> String? {
        let tasks = ledgers.flatMap(\.tasks.values)
        let accepted = sums.rows.reduce(0) { $0 + Int($1.stats.accepted) }
        if accepted > tasks.count {
            return "the history counts \(accepted) accepted tasks, but there were \(tasks.count)"
        }
        let done = tasks.reduce(0) { $0 + $1.undoneRuns + ($1.end?.kind == "completed" ? 1 : 0) }
        if completed > done { return "the history counts \(completed) completed tasks, but there were \(done)" }
        var seen: Set<HiddenRuns.Entry> = []
        for line in lines {
            let (id, status) = (line.key.id, TaskStatus(rawValue: line.status)?.name ?? "nothing")
            guard seen.insert(.init(id, upTo: line.run)).inserted else { return "the archive has \(id) twice" }
            let known = ledgers.compactMap { $0.tasks[id] }
            // The archived status must match the ledger only for the task's latest run. Accept any status for an
            // earlier run, because a power loss may have discarded the record of the retry.
            guard known.contains(where: { $0.run > line.run || $0.run == line.run && $0.end?.kind == status }) else {
                return
                    "the archive has run \(line.run) of \(id) as \(status), but it is \(known.first?.end?.kind ?? "open")"
            }
        }
        return nil
    }
}
