import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct ParentWaitsTests {
    private let parent = Sample.task(1)
    private let now = Sample.instant(1000)

    private func polled() -> ParentTracker {
        var waits = ParentTracker()
        waits.add([Sample.task(2)], of: parent)
        waits.add([Sample.task(3)], of: parent)
        #expect(waits.takeDue(at: now)?.children == [Sample.task(2), Sample.task(3)])
        waits.scheduleNextPoll(parent, at: now)
        #expect(!waits.hasDuePolls(at: now))
        return waits
    }

    @Test func anEarlierQuestionReplacesALaterOne() {
        var waits = polled()
        waits.handleLocalOutcome(parent)
        #expect(waits.takeDue(at: now)?.parent == parent)
        #expect(waits.takeDue(at: now + Limits.parentPollInterval) == nil)
    }

    @Test(arguments: [false, true]) func aViewHastensAllButTheUnknown(isUnknown: Bool) {
        var waits = polled()
        if isUnknown { _ = waits.recordNotFound(parent, at: now) }
        waits.startRescan(at: now)
        waits.continueRescan(at: now, upTo: 10)
        #expect(waits.hasDuePolls(at: now) != isUnknown)
    }

    @Test func onlyUnknownAnswersInARowLoseAParent() {
        var waits = polled()
        _ = waits.recordNotFound(parent, at: now)
        waits.recordFound(parent)
        let last = (1...10).first { _ in waits.recordNotFound(parent, at: now) }
        #expect(last == Limits.parentNotFoundLimit)
    }
}
