import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// How a drill plans its faults and turns its observations into a report.
struct DrillTests {
    private static let killTime = Timestamp(milliseconds: 1_800_000_000_000)

    private func id(_ number: UInt64) -> TaskID { TaskID(high: 0x0190_0000_0000_7000, low: 1 << 63 | number) }

    private func time(_ milliseconds: Int64) -> Timestamp {
        Timestamp(milliseconds: Self.killTime.milliseconds + milliseconds)
    }

    /// Returns a task document. `started` and `finished` are in milliseconds after the kill.
    private func task(
        _ number: UInt64, status: String = "completed", worker: String = "node-1", started: Int64 = 100,
        finished: Int64? = 150, interruptions: Int = 0, attempt: Int = 1, discarded: Int = 0
    ) throws -> TaskDocument {
        let end = finished.map { "\"\(time($0).rfc3339)\"" } ?? "null"
        let text = #"""
            {"id": "\#(id(number))", "status": "\#(status)", "task_type": "sleep", "queue": "default", "priority": 5,
             "node": "node-1", "attempt": \#(attempt), "run": 1,
             "interruptions": \#(interruptions), "created_at": "\#(time(-500).rfc3339)",
             "run_at": null, "started_at": "\#(time(started).rfc3339)", "finished_at": \#(end), "expires_at": null,
             "worker": "\#(worker)", "stolen_by": null, "max_retries": 3,
             "retry": {"backoff": "none", "base": 1, "max": 1, "jitter": 0}, "timeout": 300, "delivery": "at_least_once",
             "result_ttl": 60, "metadata": {}, "cancel_requested": false, "duplicates_discarded": \#(discarded), "error": null,
             "depends_on": [], "on_dependency_failure": null, "parents": []}
            """#
        return try JSONDecoder().decode(TaskDocument.self, from: Data(text.utf8))
    }

    private func record(_ documents: [TaskDocument], accepted: UInt64) -> DrillRecord {
        var record = DrillRecord()
        record.recordAccepted((0..<accepted).map(id), at: time(-500))
        for document in documents { record.tasks[document.id]?.recordPolledState(document) }
        return record
    }

    @Test func taskWithoutOutcomeCountsAsLost() throws {
        let report = DrillReport(
            record(
                [try task(0), try task(1, status: "failed"), try task(2, status: "processing", finished: nil)],
                accepted: 4))
        #expect(report.accepted == 4)
        #expect(report.completed == 1)
        #expect(report.otherStatuses == ["failed": 1])
        #expect(report.lost == [id(2), id(3)])
        #expect(report.exitCode == 1)
    }

    @Test func drillPassesIfNoTaskIsLost() throws {
        let report = DrillReport(record([try task(0), try task(1, discarded: 2)], accepted: 2))
        #expect(report.lost.isEmpty && report.conflictingResults.isEmpty)
        #expect(report.discarded == 2)
        #expect(report.exitCode == 0)
    }

    @Test func conflictingOutcomesFailTheDrill() throws {
        let report = DrillReport(
            record([try task(0), try task(0), try task(1), try task(1, worker: "node-2", finished: 170)], accepted: 2))
        #expect(report.conflictingResults == [id(1)])
        #expect(report.exitCode == 1)
    }

    @Test func staleResponseDoesNotOverwriteOutcome() throws {
        let report = DrillReport(
            record([try task(0), try task(0, status: "processing", finished: nil, discarded: 1)], accepted: 1))
        #expect(report.completed == 1 && report.lost.isEmpty && report.conflictingResults.isEmpty)
        #expect(report.discarded == 1)
    }

    @Test func rerunsAreClassifiedByCause() throws {
        var record = record(
            [
                try task(0, interruptions: 1), try task(1, worker: "node-3"), try task(2, attempt: 2), try task(3),
                try task(4),
            ], accepted: 5)
        record.faults = [.init(node: "node-2", at: Self.killTime, recoveredAt: time(1000), isKill: true)]
        record.runs = [
            id(0): ["node-2", "node-1"], id(1): ["node-2", "node-3"], id(2): ["node-1", "node-1"],
            id(3): ["node-1", "node-3"], id(4): ["node-1"],
        ]
        let report = DrillReport(record)
        #expect(report.rerunCounts == [.interrupted: 1, .fault: 1, .retried: 1, .unexplained: 1])
        #expect(report.exitCode == 0, "a second run is reported, but is not a failure")
    }

    @Test func faultOutsideTaskLifetimeDoesNotExplainRerun() throws {
        for (at, until) in [(200, 300), (-900, -600)] as [(Int64, Int64)] {
            var record = record([try task(0)], accepted: 1)
            record.runs = [id(0): ["node-2", "node-1"]]
            record.faults = [.init(node: "node-2", at: time(at), recoveredAt: time(until), isKill: false)]
            #expect(DrillReport(record).rerunCounts == [.unexplained: 1])
        }
    }

    /// The measurement must ignore task 5, which started before the failover, task 2, which ran on the killed node, and
    /// task 3, which belongs to another node.
    @Test func failoverTimeIsMeasuredFromKillToFirstStartUnderNewOwner() throws {
        var record = record(
            [
                try task(0, started: 180), try task(1, started: 130), try task(2, worker: "node-2", started: 125),
                try task(3, started: 121), try task(5, started: 60),
            ], accepted: 6)
        record.faults = [
            .init(
                node: "node-2", at: Self.killTime, recoveredAt: time(1000), isKill: true, burst: [0, 1, 2, 5].map(id),
                failoverAt: time(120)),
            .init(node: "node-3", at: time(2000), recoveredAt: time(3000), isKill: true, burst: [id(0)]),
            .init(node: "node-1", at: time(4000), recoveredAt: time(5000), isKill: false),
        ]
        let report = DrillReport(record)
        #expect(report.failoverTimes == [.milliseconds(130)])
        #expect((report.kills, report.pauses) == (2, 1))
        #expect(
            report.renderLines(terminal: .plain)[1] == "Failover time: p50 0.13s, max 0.13s (measured for 1 of 2 kills)"
        )
    }

    /// Probe task 2 started before the kill, so it does not count toward the failover time.
    @Test func reportStartsWithVerdictAndSeparatesQueueWaitFromFailoverTime() throws {
        var record = record(
            [try task(0, started: 16_000), try task(1, started: 140), try task(2, started: -5)], accepted: 3)
        record.faults = [
            .init(
                node: "node-2", at: Self.killTime, recoveredAt: time(1000), isKill: true, burst: [id(0)],
                probes: [id(2), id(1)], failoverAt: time(120))
        ]
        #expect(
            DrillReport(record).renderLines(terminal: .plain).prefix(4) == [
                "PASSED: 3 of 3 tasks completed, 0 lost, 0 with conflicting results",
                "Failover time: p50 0.14s, max 0.14s (measured for 1 of 1 kill)",
                "Failover time including queue wait: p50 16.00s, max 16.00s", "",
            ])
    }

    @Test func failureReportShowsAllCountsWithinLineWidth() throws {
        var record = record([try task(0), try task(1, status: "expired")], accepted: 12_345)
        record.rejected = 12
        record.indeterminate = 3
        record.connectionFailures = 40
        record.unexpectedExits = ["node-2"]
        let lines = DrillReport(record).renderLines(terminal: .plain)
        #expect(
            lines[0]
                == "FAILED: 1 of 12345 tasks completed, 12343 lost, 0 with conflicting results; a node exited unexpectedly"
        )
        #expect(
            lines[5]
                == "Accepted               12345   (other submissions: 12 rejected, 40 failed to connect, 3 without a response)"
        )
        #expect(lines[7].hasPrefix("Lost                   12343   0190"))
        #expect(lines.contains("Exited unexpectedly (see the logs): node-2"))
        for line in lines where !line.hasPrefix("Lost") { #expect(line.count <= 110, "\(line)") }
        let document = DrillDocument(DrillReport(record), seed: 7)
        #expect(!document.passed && document.lost.count == 12_343 && document.otherStatuses == ["expired": 1])
        #expect(document.failedSubmissions == ["rejected": 12, "connection_failed": 40, "no_response": 3])
    }

    @Test func runsFileIsParsedLineByLine() throws {
        var record = DrillRecord()
        try record.parseExecutionLog("\(id(1)) 1.2.3 node-1\n\(id(2)) 1.2.3 node-2\n\(id(1)) 1.2.4 node-3\n")
        #expect(record.runs == [id(1): ["node-1", "node-3"], id(2): ["node-2"]])
        #expect(throws: CommandFailure.self) { try record.parseExecutionLog("\(id(1)) node-1") }
    }

    // MARK: Fault plan

    @Test func sameSeedProducesSameFaults() {
        func faults(_ seed: UInt64) -> [DrillPlan.Fault] {
            var plan = DrillPlan(seed: seed, interval: .seconds(5))
            return (0..<20).compactMap { _ in plan.nextFault(runningNodeNumbers: [1, 2, 3]) }
        }
        #expect(faults(7) == faults(7))
        #expect(faults(7) != faults(8))
    }

    @Test func planMixesKillsAndPausesOfBoundedDuration() throws {
        var plan = DrillPlan(seed: 1, interval: .seconds(5))
        var kills = 0
        var nodes: Set<Int> = []
        for _ in 0..<400 {
            let next = plan.nextFault(runningNodeNumbers: [1, 3])
            let fault = try #require(next)
            nodes.insert(fault.node)
            switch fault {
            case .kill(_, let time):
                kills += 1
                #expect((.milliseconds(625)...(.milliseconds(2500))).contains(time))
            case .pause(_, let time): #expect((.milliseconds(625)...(.milliseconds(2500))).contains(time))
            }
        }
        #expect(nodes == [1, 3])
        #expect((250...350).contains(kills))
        let none = plan.nextFault(runningNodeNumbers: [])
        #expect(none == nil)
    }
}

extension Terminal {
    static let plain = Terminal(usesColor: false, isInteractive: false)
}
