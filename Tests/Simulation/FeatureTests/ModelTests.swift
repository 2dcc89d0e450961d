import ApusMutator
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct ModelTests {
    /// These seeds detect all bugs that `scripts/simulate --model --mutants` injects. Seed 181 retries a group whose
    /// parent was compensated, and seed 6680 has a failover while Redis holds the outcome of an earlier run.
    @Test(arguments: TestScale.sample(1...14 as ClosedRange<UInt64>, every: 7) + [181, 6680])
    func clientActionsAgreeWithTheReferenceModel(seed: UInt64) {
        #expect(ModelRun.verdict(forSeed: seed) == .passed)
    }

    /// The restore cancels a task, whose duplicate must not pass the tasks that are restored after it.
    @Test func claimDuringARestoreKeepsTheOrder() { #expect(KeyModelRun.verdict(forSeed: 82) == .passed) }

    /// The restore withdraws a running step before its reservation, which has the merged tasks' payloads, is restored.
    @Test func mergedTaskWaitsForASuccessorThatIsRestoredLater() {
        #expect(KeyModelRun.verdict(forSeed: 9_320_283) == .passed)
    }

    /// A step is cancelled just before it would pass a task that waits for its dependency.
    @Test func nextClaimPassesAWaitingTaskAfterACancellation() {
        #expect(KeyModelRun.verdict(forSeed: 9_411_634) == .passed)
    }

    /// Two homes refuse a node's key reports at different times, because they are still in the previous view.
    @Test func eachRefusedKeyReportIsResentPromptly() {
        #expect(QueueModelRun.verdict(forSeed: 902_045) == .passed)
    }

    @Test func outcomeReachesOtherNodesPromptlyAfterAHandover() {
        #expect(KeyModelRun.verdict(forSeed: 1803) == .passed)
    }
}
