import Testing

@testable import ApusSimulator

@Suite struct ModelTests {
    /// These seeds find all bugs of `scripts/simulate --model --mutants`. Seed 98 retries a group whose parent was undone,
    /// and seed 6680 has a failover while Redis holds the end of an earlier run.
    @Test(arguments: Array(1...14 as ClosedRange<UInt64>) + [98, 6680])
    func clientActionsAgreeWithTheReferenceModel(seed: UInt64) {
        if let failure = ModelRun.failure(seed: seed) { Issue.record("\(failure)") }
    }
}
