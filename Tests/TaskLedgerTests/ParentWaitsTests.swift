import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct ParentWaitsTests {
    private let parent = Sample.task(1)
    private let now = Sample.instant(1000)

    private func asked() -> ParentWaits {
        var waits = ParentWaits()
        waits.add([Sample.task(2)], of: parent)
        waits.add([Sample.task(3)], of: parent)
        #expect(waits.takeDue(at: now)?.children == [Sample.task(2), Sample.task(3)])
        waits.askLater(parent, at: now)
        #expect(!waits.hasQuestions(at: now))
        return waits
    }

    @Test func anEarlierQuestionReplacesALaterOne() {
        var waits = asked()
        waits.endedHere(parent)
        #expect(waits.takeDue(at: now)?.parent == parent)
        #expect(waits.takeDue(at: now + Limits.parentInterval) == nil)
    }

    @Test(arguments: [false, true]) func aViewHastensAllButTheUnknown(isUnknown: Bool) {
        var waits = asked()
        if isUnknown { _ = waits.noteUnknown(parent, at: now) }
        waits.askAllAgain(at: now)
        waits.goOnAsking(at: now, upTo: 10)
        #expect(waits.hasQuestions(at: now) != isUnknown)
    }

    @Test func onlyUnknownAnswersInARowLoseAParent() {
        var waits = asked()
        _ = waits.noteUnknown(parent, at: now)
        waits.noteKnown(parent)
        let last = (1...10).first { _ in waits.noteUnknown(parent, at: now) }
        #expect(last == Limits.unknownAnswers)
    }
}
