import ApusAPIModel
import ApusPrimitives

/// The results of a drill, computed only from its `DrillRecord`.
struct DrillReport: Sendable {
    /// The reason why a task ran more than once.
    enum RerunCause: Hashable, Sendable {
        /// The cluster recorded that an attempt was interrupted.
        case interrupted
        /// A node that ran the task was killed or paused while the task was unfinished.
        case fault
        /// An attempt failed and was retried.
        case retried
        /// None of the drill's faults explains the extra run.
        case unexplained

        var text: String {
            switch self {
            case .interrupted: "interrupted by a kill or pause"
            case .fault: "started on a node that was killed or paused before the start was replicated"
            case .retried: "retried after a failed attempt"
            case .unexplained: "not caused by the drill; a slow node was probably declared dead"
            }
        }
    }

    let accepted: Int
    let completed: Int
    /// Accepted tasks that have no outcome even though all nodes are running again.
    let lost: [TaskID]
    /// The number of tasks that finished without completing, by status.
    let otherStatuses: [String: Int]
    /// Tasks for which nodes reported two different outcomes.
    let conflictingResults: [TaskID]
    let rerunCounts: [RerunCause: Int]
    /// The number of results that the cluster discarded because the task already had an outcome.
    let discarded: Int
    let rejected: Int
    let indeterminate: Int
    let connectionFailures: Int
    let kills: Int
    let pauses: Int
    /// The names of nodes that exited without being killed.
    let unexpectedExits: [String]
    /// For each kill, the time until the first task owned by the killed node started elsewhere, in ascending order.
    let failoverTimes: [Duration]
    /// For each node kill, the time until another node started the first of the killed node's normal-priority tasks.
    /// The times are in ascending order, and include the time that the task waited behind other queued tasks.
    let backlogTimes: [Duration]

    init(_ record: DrillRecord) {
        accepted = record.tasks.count
        completed = record.tasks.values.count { $0.document?.status == "completed" }
        lost = record.unfinished.sorted()
        var otherStatuses: [String: Int] = [:]
        for task in record.tasks.values {
            guard let status = task.document?.status, isFinalStatus(status), status != "completed" else { continue }
            otherStatuses[status, default: 0] += 1
        }
        self.otherStatuses = otherStatuses
        conflictingResults = record.tasks.filter { $0.value.outcomes.count > 1 }.map(\.key).sorted()
        var causes: [RerunCause: Int] = [:]
        for (id, nodes) in record.runs where nodes.count > 1 {
            guard let task = record.tasks[id] else { continue }
            causes[Self.rerunCause(of: task, ranOnNodes: nodes, faults: record.faults), default: 0] += 1
        }
        rerunCounts = causes
        discarded = record.tasks.values.reduce(0) { $0 + Int($1.document?.duplicatesDiscarded ?? 0) }
        (rejected, indeterminate, connectionFailures) = (
            record.rejected, record.indeterminate, record.connectionFailures
        )
        kills = record.faults.count(where: \.isKill)
        pauses = record.faults.count - kills
        unexpectedExits = record.unexpectedExits
        let killed = record.faults.filter(\.isKill)
        failoverTimes = killed.compactMap {
            Self.timeToFirstStart(of: $0.probes + $0.burst, after: $0, tasks: record.tasks)
        }
        .sorted()
        backlogTimes = killed.compactMap { Self.timeToFirstStart(of: $0.burst, after: $0, tasks: record.tasks) }
            .sorted()
    }

    private static func rerunCause(of task: DrillRecord.Task, ranOnNodes nodes: [String], faults: [DrillRecord.Fault])
        -> RerunCause
    {
        guard let document = task.document else { return .unexplained }
        if document.interruptions > 0 { return .interrupted }
        let end = document.finishedAt ?? Timestamp(milliseconds: .max)
        let isExplained = faults.contains { fault in
            nodes.contains(fault.node) && fault.at <= end && task.acceptedAt <= fault.recoveredAt ?? end
        }
        if isExplained { return .fault }
        return document.attempt > 1 ? .retried : .unexplained
    }

    /// Returns the time from a kill until the first of the given tasks started on another node, or nil if no failover
    /// or start was observed. Starts before the failover do not count, because those tasks were leased before the kill.
    private static func timeToFirstStart(
        of ids: [TaskID], after kill: DrillRecord.Fault, tasks: [TaskID: DrillRecord.Task]
    )
        -> Duration?
    {
        guard let failoverAt = kill.failoverAt else { return nil }
        let starts = ids.compactMap { id -> Timestamp? in
            guard let document = tasks[id]?.document, document.worker != kill.node, let start = document.startedAt,
                start >= failoverAt
            else { return nil }
            return start
        }
        return starts.min().map { .milliseconds($0.milliseconds - kill.at.milliseconds) }
    }

    /// The exit code: 1 if a task was lost or has conflicting results, or if a node exited unexpectedly.
    var exitCode: Int32 { lost.isEmpty && conflictingResults.isEmpty && unexpectedExits.isEmpty ? 0 : 1 }

    /// Renders the verdict, followed by the statistics that support it.
    func renderLines(terminal: Terminal) -> [String] {
        let summary = wordWrap(verdict, width: terminal.columns).map {
            terminal.colorize($0, exitCode == 0 ? .green : .red)
        }
        return summary + failoverTimeLines.flatMap { wordWrap($0, width: terminal.columns) } + [""]
            + statisticsLines(terminal)
    }

    private var verdict: String {
        let counts = "\(completed) of \(pluralize(accepted, "task")) completed, \(lost.count) lost"
        let exits = unexpectedExits.isEmpty ? "" : "; a node exited unexpectedly"
        return
            "\(exitCode == 0 ? "PASSED" : "FAILED"): \(counts), \(conflictingResults.count) with conflicting results\(exits)"
    }

    /// The report lines for the failover time. The time is shown twice: without and with the time that tasks waited in
    /// the queue. The queue wait is kept separate because it depends on the load, not on the speed of the failover.
    private var failoverTimeLines: [String] {
        func percentileSummary(_ times: [Duration]) -> String? {
            times.last.map {
                "p50 \(formatDuration(times[times.count / 2], decimalPlaces: 2)), max \(formatDuration($0, decimalPlaces: 2))"
            }
        }
        guard let failover = percentileSummary(failoverTimes) else { return ["Failover time: not measured"] }
        let backlog = percentileSummary(backlogTimes).map { "Failover time including queue wait: \($0)" }
        return ["Failover time: \(failover) (measured for \(failoverTimes.count) of \(pluralize(kills, "kill")))"]
            + [backlog].compactMap(\.self)
    }

    private func statisticsLines(_ terminal: Terminal) -> [String] {
        func formatCountLine(_ title: String, _ count: Int, _ remark: String = "", isHighlighted: Bool = false)
            -> String
        {
            let value = String(count)
            let fill = String(repeating: " ", count: max(1, 28 - title.count - value.count))
            return title + fill + terminal.colorize(value, isHighlighted ? .red : nil)
                + (remark.isEmpty ? "" : "   " + remark)
        }
        var failedSubmissions: [String] = []
        if rejected > 0 { failedSubmissions.append("\(rejected) rejected") }
        if connectionFailures > 0 { failedSubmissions.append("\(connectionFailures) failed to connect") }
        if indeterminate > 0 { failedSubmissions.append("\(indeterminate) without a response") }
        let others = otherStatuses.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)" }.joined(separator: ", ")
        let duplicates = discarded == 0 ? "" : "(\(pluralize(discarded, "duplicate result")) discarded)"
        var lines = [
            formatCountLine("Kills", kills), formatCountLine("Pauses", pauses),
            formatCountLine(
                "Accepted", accepted,
                failedSubmissions.isEmpty ? "" : "(other submissions: \(failedSubmissions.joined(separator: ", ")))"
            ),
            formatCountLine("Completed", completed, others.isEmpty ? "" : "(other tasks: \(others))"),
            formatCountLine("Lost", lost.count, Self.abbreviatedIDs(lost), isHighlighted: !lost.isEmpty),
            formatCountLine(
                "Conflicting results", conflictingResults.count,
                conflictingResults.isEmpty ? duplicates : Self.abbreviatedIDs(conflictingResults),
                isHighlighted: !conflictingResults.isEmpty),
            formatCountLine("Ran more than once", rerunCounts.values.reduce(0, +)),
        ]
        let order: [RerunCause] = [.interrupted, .fault, .retried, .unexplained]
        for cause in order { if let count = rerunCounts[cause] { lines.append("  \(count) \(cause.text)") } }
        if !unexpectedExits.isEmpty {
            lines.append(
                terminal.colorize(
                    "Exited unexpectedly (see the logs): \(unexpectedExits.joined(separator: ", "))", .red))
        }
        return lines
    }

    private static func abbreviatedIDs(_ ids: [TaskID]) -> String {
        ids.prefix(3).map(\.description).joined(separator: ", ") + (ids.count > 3 ? ", ..." : "")
    }
}

/// The output of `drill --json`.
struct DrillDocument: Encodable {
    var passed: Bool
    var seed: UInt64
    var kills: Int
    var pauses: Int
    var accepted: Int
    var completed: Int
    /// The number of tasks that finished without completing, by status.
    var otherStatuses: [String: Int]
    var lost: [String]
    var conflictingResults: [String]
    var discardedResults: Int
    /// The number of tasks that ran more than once, by cause.
    var ranMoreThanOnce: [String: Int]
    var failedSubmissions: [String: Int]
    var unexpectedExits: [String]
    /// The failover time of each measured kill, in seconds and in ascending order.
    var failoverSeconds: [Double]
    var backlogSeconds: [Double]

    init(_ report: DrillReport, seed: UInt64) {
        passed = report.exitCode == 0
        self.seed = seed
        kills = report.kills
        pauses = report.pauses
        accepted = report.accepted
        completed = report.completed
        otherStatuses = report.otherStatuses
        lost = report.lost.map(\.description)
        conflictingResults = report.conflictingResults.map(\.description)
        discardedResults = report.discarded
        let causes = report.rerunCounts
        ranMoreThanOnce = [
            "interrupted": causes[.interrupted, default: 0], "start_not_replicated": causes[.fault, default: 0],
            "retried": causes[.retried, default: 0], "unexplained": causes[.unexplained, default: 0],
        ]
        failedSubmissions = [
            "rejected": report.rejected, "connection_failed": report.connectionFailures,
            "no_response": report.indeterminate,
        ]
        unexpectedExits = report.unexpectedExits
        failoverSeconds = report.failoverTimes.map { $0 / .seconds(1) }
        backlogSeconds = report.backlogTimes.map { $0 / .seconds(1) }
    }
}
