import ApusAPIModel
import ApusPrimitives

/// What a drill has found out: made of the record alone.
struct DrillReport: Sendable {
    /// Why a task was run more than once.
    enum Cause: Hashable, Sendable {
        /// Its attempt was interrupted, and the cluster knows.
        case interrupted
        /// One of its nodes was killed or stopped in its tracks while the task was open.
        case fault
        /// An attempt failed, and was tried again.
        case retried
        /// Nothing that the drill did explains it.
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
    /// Accepted, and without an outcome though all nodes are back.
    let lost: [TaskID]
    /// Ended in another way than `completed`, by its status.
    let otherwise: [String: Int]
    /// Two different outcomes were told.
    let recordedTwice: [TaskID]
    let runTwice: [Cause: Int]
    /// Later outcomes that owners have refused to record.
    let discarded: Int
    let refused: Int
    let unanswered: Int
    let unreached: Int
    let kills: Int
    let pauses: Int
    /// Nodes that ended by themselves.
    let ended: [String]
    /// From a kill to the first start, elsewhere, of a task that the killed node owned: ascending.
    let recoveries: [Duration]
    /// The same for its tasks of ordinary priority, which wait behind what the others have: ascending.
    let backlogs: [Duration]

    init(_ record: DrillRecord) {
        accepted = record.tasks.count
        completed = record.tasks.values.count { $0.document?.status == "completed" }
        lost = record.unfinished.sorted()
        var otherwise: [String: Int] = [:]
        for task in record.tasks.values {
            guard let status = task.document?.status, isFinal(status), status != "completed" else { continue }
            otherwise[status, default: 0] += 1
        }
        self.otherwise = otherwise
        recordedTwice = record.tasks.filter { $0.value.outcomes.count > 1 }.map(\.key).sorted()
        var causes: [Cause: Int] = [:]
        for (id, nodes) in record.runs where nodes.count > 1 {
            guard let task = record.tasks[id] else { continue }
            causes[Self.cause(task, ran: nodes, record.faults), default: 0] += 1
        }
        runTwice = causes
        discarded = record.tasks.values.reduce(0) { $0 + Int($1.document?.duplicatesDiscarded ?? 0) }
        (refused, unanswered, unreached) = (record.refused, record.unanswered, record.unreached)
        kills = record.faults.count(where: \.isKill)
        pauses = record.faults.count - kills
        ended = record.ended
        let killed = record.faults.filter(\.isKill)
        recoveries = killed.compactMap { Self.firstStart(of: $0.probes + $0.burst, after: $0, record.tasks) }.sorted()
        backlogs = killed.compactMap { Self.firstStart(of: $0.burst, after: $0, record.tasks) }.sorted()
    }

    private static func cause(_ task: DrillRecord.Task, ran nodes: [String], _ faults: [DrillRecord.Fault]) -> Cause {
        guard let document = task.document else { return .unexplained }
        if document.interruptions > 0 { return .interrupted }
        let end = document.finishedAt ?? Timestamp(milliseconds: .max)
        let isExplained = faults.contains { fault in
            nodes.contains(fault.node) && fault.at <= end && task.acceptedAt <= fault.until ?? end
        }
        if isExplained { return .fault }
        return document.attempt > 1 ? .retried : .unexplained
    }

    /// Of what the node owned when it was killed, the first that started elsewhere once it had another owner: what was
    /// granted to others before the kill does not count.
    private static func firstStart(of ids: [TaskID], after kill: DrillRecord.Fault, _ tasks: [TaskID: DrillRecord.Task])
        -> Duration?
    {
        guard let takeover = kill.takeover else { return nil }
        let starts = ids.compactMap { id -> Timestamp? in
            guard let document = tasks[id]?.document, document.worker != kill.node, let start = document.startedAt,
                start >= takeover
            else { return nil }
            return start
        }
        return starts.min().map { .milliseconds($0.milliseconds - kill.at.milliseconds) }
    }

    /// 1 if anything is lost or has two outcomes, or a node has ended by itself.
    var exitCode: Int32 { lost.isEmpty && recordedTwice.isEmpty && ended.isEmpty ? 0 : 1 }

    /// The verdict first, then the numbers that it rests on.
    func lines(terminal: Terminal) -> [String] {
        let summary = wrapped(verdict, width: terminal.columns).map {
            terminal.paint($0, exitCode == 0 ? .green : .red)
        }
        return summary + times.flatMap { wrapped($0, width: terminal.columns) } + [""] + table(terminal)
    }

    private var verdict: String {
        let counts = "\(completed) of \(counted(accepted, "task")) completed, \(lost.count) lost"
        let exits = ended.isEmpty ? "" : "; a node exited unexpectedly"
        return
            "\(exitCode == 0 ? "PASSED" : "FAILED"): \(counts), \(recordedTwice.count) with conflicting results\(exits)"
    }

    /// The takeover and the backlog apart: the first is the cluster's doing, the second that of its load.
    private var times: [String] {
        func summary(_ times: [Duration]) -> String? {
            times.last.map { "p50 \(shown(times[times.count / 2], digits: 2)), max \(shown($0, digits: 2))" }
        }
        guard let failover = summary(recoveries) else { return ["Failover time: not measured"] }
        let backlog = summary(backlogs).map { "Failover time including queue wait: \($0)" }
        return ["Failover time: \(failover) (measured for \(recoveries.count) of \(counted(kills, "kill")))"]
            + [backlog].compactMap(\.self)
    }

    private func table(_ terminal: Terminal) -> [String] {
        func line(_ title: String, _ count: Int, _ remark: String = "", isBad: Bool = false) -> String {
            let value = String(count)
            let fill = String(repeating: " ", count: max(1, 28 - title.count - value.count))
            return title + fill + terminal.paint(value, isBad ? .red : nil) + (remark.isEmpty ? "" : "   " + remark)
        }
        var notTaken: [String] = []
        if refused > 0 { notTaken.append("\(refused) rejected") }
        if unreached > 0 { notTaken.append("\(unreached) failed to connect") }
        if unanswered > 0 { notTaken.append("\(unanswered) without a response") }
        let others = otherwise.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)" }.joined(separator: ", ")
        let duplicates = discarded == 0 ? "" : "(\(counted(discarded, "duplicate result")) discarded)"
        var lines = [
            line("Kills", kills), line("Pauses", pauses),
            line(
                "Accepted", accepted, notTaken.isEmpty ? "" : "(other submissions: \(notTaken.joined(separator: ", ")))"
            ),
            line("Completed", completed, others.isEmpty ? "" : "(other tasks: \(others))"),
            line("Lost", lost.count, Self.sample(lost), isBad: !lost.isEmpty),
            line(
                "Conflicting results", recordedTwice.count,
                recordedTwice.isEmpty ? duplicates : Self.sample(recordedTwice), isBad: !recordedTwice.isEmpty),
            line("Ran more than once", runTwice.values.reduce(0, +)),
        ]
        let order: [Cause] = [.interrupted, .fault, .retried, .unexplained]
        for cause in order { if let count = runTwice[cause] { lines.append("  \(count) \(cause.text)") } }
        if !ended.isEmpty {
            lines.append(terminal.paint("Exited unexpectedly (see the logs): \(ended.joined(separator: ", "))", .red))
        }
        return lines
    }

    private static func sample(_ ids: [TaskID]) -> String {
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
    /// Tasks that finished without completing, by status.
    var otherStatuses: [String: Int]
    var lost: [String]
    var conflictingResults: [String]
    var discardedResults: Int
    /// Tasks that ran more than once, by cause.
    var ranMoreThanOnce: [String: Int]
    var failedSubmissions: [String: Int]
    var unexpectedExits: [String]
    /// One value for each measured kill, ascending.
    var failoverSeconds: [Double]
    var backlogSeconds: [Double]

    init(_ report: DrillReport, seed: UInt64) {
        passed = report.exitCode == 0
        self.seed = seed
        kills = report.kills
        pauses = report.pauses
        accepted = report.accepted
        completed = report.completed
        otherStatuses = report.otherwise
        lost = report.lost.map(\.description)
        conflictingResults = report.recordedTwice.map(\.description)
        discardedResults = report.discarded
        let causes = report.runTwice
        ranMoreThanOnce = [
            "interrupted": causes[.interrupted, default: 0], "start_not_replicated": causes[.fault, default: 0],
            "retried": causes[.retried, default: 0], "unexplained": causes[.unexplained, default: 0],
        ]
        failedSubmissions = [
            "rejected": report.refused, "connection_failed": report.unreached, "no_response": report.unanswered,
        ]
        unexpectedExits = report.ended
        failoverSeconds = report.recoveries.map { $0 / .seconds(1) }
        backlogSeconds = report.backlogs.map { $0 / .seconds(1) }
    }
}
