import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that a ledger leaves completed tasks with large payloads to the Redis registry.
@Suite struct LargePayloadTests {
    private let harness = OwnerHarness()

    private func completeTask(payloadBytes: Int) throws -> TaskID {
        var spec = TaskOwnerTests.makeSpec()
        spec.payload = Array(repeating: 0x31, count: payloadBytes)
        let id = try #require(try harness.submit(spec).first)
        harness.owner.setFreeSlots(1)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed(.inline([0x31])))
        harness.commitPendingEntries()
        return id
    }

    @Test func onlyTheNewestStayOnceTheRegistryHasThem() throws {
        let small = try completeTask(payloadBytes: Limits.largePayloadBytes - 1)
        let large = try (0..<18).map { _ in try completeTask(payloadBytes: 1 << 20) }
        for id in [small] + large.dropFirst() { harness.markOutcomeStored(id) }
        // The first large task is not in the registry, so the second is the oldest that can go.
        #expect(([small] + large).filter { harness.task($0) == nil } == [large[1]])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func noneIsEvictedEarlyWithoutARegistry() throws {
        harness.owner = TaskOwner(me: Sample.me, settings: TaskOwner.Settings(slots: 1, hasRegistry: false), seed: 1)
        harness.install()
        let large = try (0..<18).map { _ in try completeTask(payloadBytes: 1 << 20) }
        #expect(large.allSatisfy { harness.status($0) == .completed })
    }
}
