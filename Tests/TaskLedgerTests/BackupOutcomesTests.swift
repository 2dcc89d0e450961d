import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct BackupOutcomesTests {
    /// After a failover, the new owner reports some ends a second time.
    @Test func repeatedEndsAreCountedOnce() {
        var outcomes: BackupOutcomes?
        func end(_ task: UInt64, _ isSuccess: Bool, at time: Int64) {
            let id = TaskID(high: task, low: 0)
            outcomes =
                BackupOutcomes.addingOutcome(
                    id, isSuccess: isSuccess, at: Timestamp(milliseconds: time), after: outcomes)
                ?? outcomes
        }
        for _ in 0..<2 {
            end(1, false, at: 10)
            end(2, true, at: 20)
            end(3, false, at: 30)
            end(4, false, at: 40)
            #expect(outcomes?.failures == 2 && outcomes?.lastSuccess?.milliseconds == 20)
        }
        // An operator retries a dead letter.
        end(3, true, at: 50)
        end(4, false, at: 40)
        #expect(outcomes?.failures == 0 && outcomes?.lastSuccess?.milliseconds == 50)
    }
}
