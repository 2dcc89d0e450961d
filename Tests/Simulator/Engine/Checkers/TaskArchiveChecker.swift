import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Judges the history and the register at the end of a run, by what the ledgers have committed.
///
/// - The history has no more tasks accepted, or completed, than there were: not after takeovers, restarts and copies.
/// - A line of the register tells how that run of its task has ended, and no run has two lines.
struct TaskArchiveChecker: Sendable {
    private var sums = HistoryAggregate()
    private(set) var lines: [ArchiveEntry] = []

    /// Asks as a client does, page by page.
    init(querying service: any ClusterService, around time: Timestamp) async {
        let span = Duration.seconds(3600 * 900)
        sums = await service.metricsHistory(matching: HistoryQuery(from: time - span, until: time + span, step: .hour))
            .sums
        var query = ArchiveQuery(limit: 300)
        for _ in 0..<3 {
            let page = await service.archivedTasks(matching: query).page
            lines += page.tasks
            guard let next = page.next else { break }
            query.before = next
        }
    }

    var completed: Int { sums.rows.reduce(0) { $0 + Int($1.stats.completed) } }

    func firstMismatch(with ledgers: [LedgerHistory]) -> String? {
        let tasks = ledgers.flatMap(\.tasks.values)
        let accepted = sums.rows.reduce(0) { $0 + Int($1.stats.accepted) }
        if accepted > tasks.count { return "the history has \(accepted) tasks accepted, and there were \(tasks.count)" }
        let done = tasks.reduce(0) { $0 + $1.undoneRuns + ($1.end?.kind == "completed" ? 1 : 0) }
        if completed > done { return "the history has \(completed) tasks completed, and \(done) have" }
        var seen: Set<HiddenRuns.Entry> = []
        for line in lines {
            let (id, status) = (line.key.id, TaskStatus(rawValue: line.status)?.name ?? "nothing")
            guard seen.insert(.init(id, upTo: line.run)).inserted else { return "the register has \(id) twice" }
            let known = ledgers.compactMap { $0.tasks[id] }
            // That it was run again may have been lost with the power.
            guard known.contains(where: { $0.run > line.run || $0.run == line.run && $0.end?.kind == status }) else {
                return
                    "the register tells that run \(line.run) of \(id) is \(status); it is \(known.first?.end?.kind ?? "open")"
            }
        }
        return nil
    }
}
