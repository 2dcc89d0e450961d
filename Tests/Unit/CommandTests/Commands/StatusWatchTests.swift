import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// How `status --watch` reports changes in the cluster.
@Suite struct StatusWatchTests {
    private func time(_ seconds: Double) throws -> Timestamp {
        try #require(Timestamp(rfc3339: SampleCluster.time(seconds)))
    }

    private func failoverJSON(_ extraFields: String) -> String {
        #"""
        {"ledger": 2, "term": 4, "from": "node-2", "to": "node-3", "at": "\#(SampleCluster.time(2.18))", "recovered": 412\#(extraFields)}
        """#
    }

    @Test func eachFailoverPhaseIsReportedOnce() throws {
        var tracker = ClusterChangeTracker()
        var cluster = SampleCluster()
        #expect(
            tracker.detectChanges(in: try cluster.document(), at: try time(1)).isEmpty,
            "the report shows the current state")

        cluster.nodes[1].state = "dead"
        cluster.nodes[1].since = 2.17
        cluster.isFullyReplicated = false
        cluster.failovers = [failoverJSON("")]
        let first = tracker.detectChanges(in: try cluster.document(), at: try time(2.2))
        #expect(first.map(\.text) == ["node-2 is dead", "failover: node-3 took over 412 tasks from node-2"])
        #expect(first.first?.at == (try time(2.17)))

        let times = #", "last_heard": "\#(SampleCluster.time(2.1))", "first_start": "\#(SampleCluster.time(2.21))""#
        cluster.failovers = [failoverJSON(times)]
        let second = tracker.detectChanges(in: try cluster.document(), at: try time(2.3))
        #expect(second.map(\.text) == ["work resumed 0.11s after node-2 was last seen"])

        cluster.failovers = [failoverJSON(times + #", "left": 0, "was_running": 4"#)]
        let third = tracker.detectChanges(in: try cluster.document(), at: try time(2.9))
        #expect(third.map(\.text) == ["412 tasks from node-2 finished (4 interrupted and run again)"])

        cluster.isFullyReplicated = true
        #expect(
            tracker.detectChanges(in: try cluster.document(), at: try time(3)).map(\.text) == [
                "replication restored: every task has 2 replicas"
            ])
        #expect(tracker.detectChanges(in: try cluster.document(), at: try time(4)).isEmpty)
        #expect(tracker.detectChanges(in: nil, at: try time(5)).map(\.text) == ["cluster is unreachable"])
        #expect(tracker.detectChanges(in: nil, at: try time(6)).isEmpty)
        cluster.nodes[1] = .init(name: "node-2", generation: 2, since: 7)
        #expect(
            tracker.detectChanges(in: try cluster.document(), at: try time(8)).map(\.text) == [
                "node-2 rejoined", "reconnected to node-1",
            ])
    }

    @Test func recentFailoverIsSummarizedInOneLine() throws {
        var cluster = SampleCluster()
        let timestamps =
            #", "last_heard": "\#(SampleCluster.time(2.1))", "first_start": "\#(SampleCluster.time(2.21))""#
        cluster.failovers = [failoverJSON(timestamps)]
        let now = Date(timeIntervalSince1970: Double(try time(14.18).milliseconds) / 1000)
        let report = StatusReport(cluster: try cluster.document(), now: now)
        let terminal = Terminal(usesColor: false, isInteractive: false, columns: 100)
        #expect(
            report.renderLines(isWide: false, terminal: terminal)[5]
                == "Failovers:    node-2 failed 12s ago: 412 tasks moved to node-3, work resumed after 0.11s")
        let later = StatusReport(cluster: try cluster.document(), now: now + 90_000)
        #expect(!later.renderLines(isWide: false, terminal: terminal).contains { $0.contains("Failovers") })
    }

    @Test func eachOfTheLastThreeFailuresNamesWhereItsTasksWent() throws {
        var cluster = SampleCluster()
        cluster.failovers = (4...7).flatMap { number in
            let moved = failoverJSON(#", "was_running": \#(number)"#).replacing("node-2", with: "node-\(number)")
                .replacing(SampleCluster.time(2.18), with: SampleCluster.time(Double(number)))
            let empty = moved.replacing(#"412, "was_running": \#(number)"#, with: "0").replacing(
                "node-3", with: "node-1")
            return [moved, empty]
        }
        let now = Date(timeIntervalSince1970: Double(try time(20).milliseconds) / 1000)
        #expect(
            FailoverSummary.recent(of: try cluster.document().failovers, at: now).map { $0.displayText(at: now) }
                == [7, 6, 5].map { "node-\($0) failed \(20 - $0)s ago: 412 tasks moved to node-3 (\($0) interrupted)" })
    }

    @Test func theLongestWaitNamesItsQueueIfKnown() throws {
        let sample = try SampleCluster().sample(at: 0)
        var report = StatusReport(cluster: sample.cluster)
        let terminal = Terminal(usesColor: false, isInteractive: false, columns: 100)
        #expect(
            report.renderLines(isWide: false, terminal: terminal)[4] == "Longest wait: 1.8s")
        var queues = QueuesDocument([])
        queues.queues = sample.queues
        report.queues = queues
        #expect(report.renderLines(isWide: false, terminal: terminal)[4] == "Longest wait: 1.8s in queue mail")
        #expect(
            !report.renderLines(isWide: false, terminal: terminal).contains { $0.contains("lost") },
            "there is nothing to print")
        #expect(LongestWait(sample.queues.filter(\.settings.isPaused))?.text == "15m in queue reports (paused)")
    }

    @Test func olderEventsScrollAboveLiveRegion() throws {
        let lines = try lastRedraw(rows: 44)
        #expect(lines.first?.contains("  warning number 2") == true, "above the block")
        #expect(lines.count { $0.contains("  warning number") } == 9)
    }

    @Test func smallWindowShowsNewestEvents() throws {
        let lines = try lastRedraw(rows: 28)
        #expect(lines.count { $0.contains("  warning number") } < 8)
        #expect(lines.last { !$0.hasPrefix("\u{1B}") }?.contains("  warning number 10") == true)
    }

    /// Adds a warning every 3 s, and returns the lines of the last redraw.
    private func lastRedraw(rows: Int) throws -> [String] {
        var page = StatusPage()
        var cluster = SampleCluster()
        let terminal = Terminal(usesColor: false, isInteractive: true, columns: 100, rows: rows)
        var written = ""
        for round in 0..<12 {
            cluster.warnings.append("warning number \(round)")
            let report = StatusReport(
                cluster: try cluster.document(), now: Date(timeIntervalSince1970: 1_800_000_000 + 3 * Double(round)))
            written = page.renderUpdate(report, isWide: false, terminal: terminal)
        }
        return written.split(separator: "\n").map(String.init)
    }
}
