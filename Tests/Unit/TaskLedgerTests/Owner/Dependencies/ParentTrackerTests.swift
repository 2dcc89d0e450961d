import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct ParentTrackerTests {
    private let parent = Sample.task(1)
    private let now = Sample.instant(1000)

    private func makeTrackerAfterFirstPoll() -> ParentTracker {
        var tracker = ParentTracker()
        tracker.addChildren([Sample.task(2)], of: parent)
        tracker.addChildren([Sample.task(3)], of: parent)
        #expect(tracker.takeNextDuePoll(at: now)?.children == [Sample.task(2), Sample.task(3)])
        tracker.scheduleNextPoll(of: parent, at: now)
        #expect(!tracker.hasDuePolls(at: now))
        return tracker
    }

    @Test func earlierPollReplacesTheScheduledPoll() {
        var tracker = makeTrackerAfterFirstPoll()
        tracker.pollImmediatelyIfAwaited(parent)
        #expect(tracker.takeNextDuePoll(at: now)?.parent == parent)
        #expect(tracker.takeNextDuePoll(at: now + Limits.parentPollInterval) == nil)
    }

    @Test(arguments: [false, true]) func rescanPollsImmediatelyUnlessTheParentWasNotFound(isUnknown: Bool) {
        var tracker = makeTrackerAfterFirstPoll()
        if isUnknown { _ = tracker.recordMissAndCheckIfLost(parent: parent, at: now) }
        tracker.startRescan(at: now)
        tracker.continueRescan(at: now, upTo: 10)
        #expect(tracker.hasDuePolls(at: now) != isUnknown)
    }

    @Test func onlyConsecutiveNotFoundResponsesMarkAParentLost() {
        var tracker = makeTrackerAfterFirstPoll()
        _ = tracker.recordMissAndCheckIfLost(parent: parent, at: now)
        tracker.resetNotFoundCount(of: parent)
        let last = (1...10).first { _ in tracker.recordMissAndCheckIfLost(parent: parent, at: now) }
        #expect(last == Limits.parentNotFoundLimit)
    }
}
