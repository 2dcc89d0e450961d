import ApusPrimitives
import Synchronization
import Testing

@testable import ApusNodeCore

@Suite struct SubmissionPacerTests {
    /// Enqueues batches at time zero, and returns the millisecond in which each is admitted.
    private func admissionTimes(of batches: [Int], leasesPerMillisecond: Int) -> [Int] {
        var pacer = SubmissionPacer()
        let admitted = Atomic(0)
        var times: [Int] = []
        for count in batches { pacer.enqueueBatch(of: count, at: .zero) { admitted.add(1, ordering: .relaxed) } }
        for time in 0...3000 {
            let now = Instant.zero + .milliseconds(time)
            pacer.recordLeases(leasesPerMillisecond, at: now)
            pacer.admitDueBatches(isOverloaded: true, at: now)
            times += Array(repeating: time, count: admitted.exchange(0, ordering: .relaxed))
        }
        return times
    }

    @Test func aBatchWaitsForAsManyLeasesAsTheLastOneHadTasksOrForItsTime() {
        #expect(admissionTimes(of: [200, 400, 16], leasesPerMillisecond: 10) == [0, 20, 60])
        #expect(admissionTimes(of: [100, 200, 16], leasesPerMillisecond: 0) == [0, 100, 300])
    }

    @Test func noBatchWaitsLongerThanTwoSeconds() {
        #expect(
            admissionTimes(of: Array(repeating: 900, count: 5), leasesPerMillisecond: 0) == [0, 900, 1800, 2000, 2000])
    }
}
