import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct SlowSecondariesTests {
    private let name = Sample.replica("b").name

    /// Columns: response times in milliseconds, the round-trip allowance, and whether the replica is then considered
    /// slow.
    @Test(
        arguments: [
            ([800, 800, 800, 800], 0, false), ([800, 800, 800, 800, 800], 0, true),
            ([800, 1, 800, 1, 800, 1, 800, 1, 800, 1], 0, false),
            ([800, 800, 800, 1, 800, 800, 800], 0, true), ([800, 800, 800, 800, 800], 600, false),
        ])
    func secondaryIsSlowWhenMostRecentResponsesAreSlow(latencies: [Int64], roundTripMilliseconds: Int64, isSlow: Bool) {
        var slow = SlowSecondaries()
        var now = Instant.zero
        for latency in latencies {
            now += .seconds(1)
            slow.recordResponse(
                from: name, after: .milliseconds(latency), roundTripAllowance: .milliseconds(roundTripMilliseconds),
                at: now)
        }
        #expect(slow.isMarkedSlow(name, at: now) == isSlow)
        #expect(!slow.isMarkedSlow(name, at: now + Limits.slowSecondaryCooldown))
    }

    @Test func slowSecondaryIsReplacedByAnotherNode() throws {
        let candidates = ["b", "c", "d"].map { Sample.replica($0) }
        let harness = OwnerHarness(secondaries: [candidates[0]])
        for _ in 0..<Limits.slowResponseCount {
            harness.owner.ledgers[0].primary.slowSecondaries.recordResponse(
                from: candidates[0].name, after: .seconds(1), roundTripAllowance: .zero, at: harness.now)
        }
        func runMaintenance() -> [ReplicationEffect] {
            var effects: [OwnerEffect] = []
            harness.owner.performMaintenance(
                replicaCandidates: candidates, targetCopyCount: 2, at: harness.now, isLinked: { _ in true },
                into: &effects)
            return effects.compactMap { if case .replicate(let effect) = $0 { effect } else { nil } }
        }
        #expect(runMaintenance().isEmpty)
        #expect(harness.owner.ledgers[0].primary.learner == candidates[1])
        harness.owner.ledgers[0].primary.install(viewNumber: 2, secondaries: Array(candidates.prefix(2)))
        let released = runMaintenance().contains {
            if case .unreachable(_, _, secondary: candidates[0], view: 2) = $0 { true } else { false }
        }
        #expect(released)
    }
}
