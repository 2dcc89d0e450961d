import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct EntryRetentionTests {
    @Test func aLargeBatchDoesNotRestartTheCopyToALearner() {
        var rig = LedgerPrimaryTests()
        let learner = LedgerPrimaryTests.a
        rig.appendEntries(20, payload: 1 << 20)
        _ = rig.primary.commitWithInstantSync()
        rig.primary.addLearner(learner)
        rig.flushPrimary()
        rig.effects = []
        _ = rig.primary.handleReply(
            .mismatch(last: .start, tail: [], isComplete: true), from: learner.name,
            epoch: rig.primary.followers[0].epoch,
            at: .zero, into: &rig.effects)
        rig.flushPrimary()
        let copyNumber = rig.primary.followers[0].copyNumber

        rig.appendEntries(71, payload: 1 << 20)
        _ = rig.primary.commitWithInstantSync()
        #expect(!rig.primary.isCongested)
        rig.appendEntries(1, payload: 1 << 20)
        _ = rig.primary.commitWithInstantSync()
        #expect(rig.primary.isCongested)

        _ = rig.exchangeMessages(with: [learner.name])
        _ = rig.primary.commitWithInstantSync()
        #expect(rig.primary.followers[0].copyNumber == copyNumber)
        #expect(rig.replicas[learner.name]?.copy.state.tasks.count == 92)
        #expect(!rig.primary.isCongested && rig.primary.copy.backlogBytes == 0)
    }
}
