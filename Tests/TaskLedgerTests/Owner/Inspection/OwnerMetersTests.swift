import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct OwnerMetersTests {
    @Test func everyFinalStatusCountsTowardTheDrainRate() {
        var meters = OwnerMeters()
        meters.sampleDrainRate(at: .zero)
        for status in [TaskStatus.completed, .failed, .cancelled, .expired] {
            meters.recordOutcome(
                of: TaskRecord(id: Sample.task(1), spec: TaskSpec(type: "t"), status: status, enqueuedAt: .zero))
        }
        meters.sampleDrainRate(at: Sample.instant(2000))
        #expect(meters.counters == TaskOwner.Counters(completed: 1, failed: 1, ended: 4))
        #expect(meters.drain.perSecond == 2)
    }

    @Test func arrivalsInUnmeteredQueuesAreStillCounted() {
        var meters = OwnerMeters()
        for queue in 0...Limits.meteredQueues { meters.recordArrival(inQueue: "\(queue)", at: .zero) }
        #expect(meters.queues.count == Limits.meteredQueues)
        #expect(meters.counters.accepted == UInt64(Limits.meteredQueues + 1))
    }
}
