import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct BackupOutcomesTests {
    /// After a failover, the new owner reports some outcomes a second time.
    @Test func duplicateOutcomesAreCountedOnce() {
        var outcomes: BackupOutcomes?
        func recordOutcome(_ task: UInt64, _ isSuccess: Bool, at time: Int64) {
            let id = TaskID(high: task, low: 0)
            outcomes =
                BackupOutcomes.addingOutcome(
                    ofTask: id, isSuccess: isSuccess, endedAt: Timestamp(milliseconds: time), to: outcomes)
                ?? outcomes
        }
        for _ in 0..<2 {
            recordOutcome(1, false, at: 10)
            recordOutcome(2, true, at: 20)
            recordOutcome(3, false, at: 30)
            recordOutcome(4, false, at: 40)
            #expect(outcomes?.failures == 2 && outcomes?.lastSuccess?.milliseconds == 20)
        }
        // An operator retries a dead letter.
        recordOutcome(3, true, at: 50)
        recordOutcome(4, false, at: 40)
        #expect(outcomes?.failures == 0 && outcomes?.lastSuccess?.milliseconds == 50)
    }
}
