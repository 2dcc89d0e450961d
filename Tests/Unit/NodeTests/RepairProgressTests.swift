import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct RepairProgressTests {
    private let start = Instant(nanoseconds: 0)

    private func progress(after reports: [(copied: UInt64, remaining: UInt64)]) throws -> RepairProgress {
        var progress = RepairProgress(startedAt: start)
        for (second, report) in reports.enumerated() {
            let status = RepairStatus(
                underReplicatedResults: 0, isReady: true, copiedBytes: report.copied, remainingBytes: report.remaining)
            progress.record([try #require(NodeName("a")): status], at: start + .seconds(second))
        }
        return progress
    }

    @Test func theTimeLeftFollowsFromTheRateSoFar() throws {
        let progress = try progress(after: [(500, 1000), (600, 900), (700, 800), (700, 800)])
        #expect(progress.timeLeft == .seconds(8) && progress.lastProgressAt == start + .seconds(2))
    }

    @Test func aCopyThatKeepsStartingAgainIsNoProgress() throws {
        let progress = try progress(after: (0..<100).map { (copied: 50 * $0, remaining: 100) })
        #expect(progress.lastProgressAt == start + .seconds(16))
    }
}
