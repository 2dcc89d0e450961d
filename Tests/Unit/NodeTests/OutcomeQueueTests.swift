import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct OutcomeQueueTests {
    private static func task(_ number: UInt64) -> TaskID { TaskID(high: number, low: 1 << 63) }

    /// Simulates a registry outage during which the ledgers retain only the last 100 outcomes.
    @Test func outcomesEvictedFromLedgersDoNotAccumulate() {
        var queue = OutcomeQueue(limit: 50)
        for number in 0..<10_000 as Range<UInt64> {
            queue.append(Self.task(number)) { $0 > Self.task(max(number, 100) - 100) }
        }
        #expect(queue.count <= 200)
        var remaining: Set<TaskID> = []
        while let id = queue.popFirst() { remaining.insert(id) }
        #expect(
            (9_900..<10_000 as Range<UInt64>).allSatisfy { remaining.contains(Self.task($0)) },
            "the newest outcomes are kept for writing")
    }
}
