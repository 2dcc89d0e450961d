import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusClientCommands

/// `apus status` must print the same from `GET /api/queues?overview=true` as from the full list.
@Suite struct QueueOverviewTests {
    /// The states that a queue can have: paused or not, no wait or one of three, and any of two wait reasons. Two of
    /// the waits differ by less than the precision of a response.
    private static let stateCount = 32

    private static func makeQueue(named name: String, state: Int) -> QueueSummary {
        let ages: [Duration?] = [nil, .seconds(1), .seconds(2), .microseconds(2_000_500)]
        var queue = QueueSummary(name: name, depth: [:], oldestAge: ages[state / 8], missing: [])
        queue.settings.isPaused = state & 1 != 0
        queue.waiting = [.limit: UInt64(state & 2), .unserved: UInt64(state & 4)]
        return queue
    }

    private func statusText(from queues: [QueueSummary]) -> [String?] {
        let documents = queues.map { QueueDocument($0) }
        let counts: [String: UInt64] = [WaitReason.limit.name: 2, WaitReason.unserved.name: 4]
        return [LongestWait(documents)?.text, TaskCountText.waitReasonSummary(counts, in: documents)]
    }

    @Test(arguments: [0, 1, 3]) func overviewGivesTheSameText(idleQueues: Int) {
        let idle = (0..<idleQueues).map { Self.makeQueue(named: "idle-\($0)", state: 0) }
        for states in 0..<Self.stateCount * Self.stateCount {
            let queues =
                idle + [
                    Self.makeQueue(named: "mail", state: states / Self.stateCount),
                    Self.makeQueue(named: "reports", state: states % Self.stateCount),
                ]
            #expect(statusText(from: queues.overview) == statusText(from: queues), "states \(states)")
        }
    }

    @Test func overviewOfManyQueuesIsShort() {
        let queues = (0..<1000).map { Self.makeQueue(named: "tenant-\(1000 + $0)", state: $0 % Self.stateCount) }
        #expect(queues.overview.count == 8)
        #expect(statusText(from: queues.overview) == statusText(from: queues))
    }
}
