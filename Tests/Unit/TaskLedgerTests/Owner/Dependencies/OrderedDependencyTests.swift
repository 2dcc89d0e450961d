import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that a task does not wait forever behind a task of its ordering key that depends on it.
struct OrderedDependencyTests {
    private let harness = KeyedSubmissionTests.makeHarness()
    private let parent = Sample.task(1)
    private let child = Sample.task(2)
    private let other = Sample.task(3)

    private func submit(_ id: TaskID, key: String = "k", dependingOn parents: [TaskID] = []) throws {
        var spec = TaskSpec(type: "t", dependencies: TaskDependencies(parents: parents, onFailure: .cancel))
        spec.orderingKey = key
        try #require(try harness.submitKeyed(spec, id: id) == [.accepted(id)])
    }

    private func pollParents() {
        harness.commitPendingEntries()
        harness.now += Limits.parentPollInterval
        _ = harness.owner.takeParentsToPoll(at: harness.now, timestamp: Sample.timestamp)
        harness.commitPendingEntries()
    }

    private func cancelAndRetry(_ ids: TaskID...) throws {
        for id in ids { _ = harness.cancel(id) }
        harness.commitPendingEntries()
        for id in ids { try #require(harness.applyChange(.retry, for: id) == .done) }
    }

    /// Completes tasks one at a time until none can start, and returns them.
    private func runAllTasks() -> [TaskID] {
        var ran: [TaskID] = []
        while true {
            pollParents()
            harness.owner.setFreeSlots(4)
            let starts = harness.runTurn().starts
            #expect(starts.count <= 1 && harness.owner.firstInvariantViolation() == nil)
            guard let start = starts.first else { return ran }
            ran.append(start.id)
            harness.reportOutcome(start.attempt, .completed([0x31]))
        }
    }

    @Test(arguments: [false, true]) func retriedParentPassesItsChild(isChildRetriedFirst: Bool) throws {
        try submit(parent)
        try submit(child, dependingOn: [parent])
        if isChildRetriedFirst { try cancelAndRetry(child, parent) } else { try cancelAndRetry(parent) }
        #expect(runAllTasks() == [parent, child])
    }

    @Test func retriedParentPassesItsGrandchild() throws {
        try submit(parent)
        try submit(other, key: "other", dependingOn: [parent])
        try submit(child, dependingOn: [other])
        try cancelAndRetry(parent)
        #expect(runAllTasks() == [parent, other, child])
    }

    @Test func parentThatWasRestoredBehindItsChildPassesIt() throws {
        try submit(child, dependingOn: [parent])
        try submit(parent)
        #expect(runAllTasks() == [parent, child])
    }

    @Test(arguments: [false, true]) func taskKeepsItsPlaceUnlessItIsBothRetriedAndAwaited(isRetried: Bool) throws {
        try submit(other, dependingOn: [Sample.task(99)])
        try submit(parent)
        if isRetried { try cancelAndRetry(parent) } else { try submit(child, dependingOn: [parent]) }
        #expect(runAllTasks() == [])
    }

    /// Apus 1.4 would ignore the entry that moves the parent.
    @Test func parentMovesOnlyOnceTheFeatureLevelIsRaised() throws {
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, hasBaseFeatureLevel: true)
        try submit(parent)
        try submit(child, dependingOn: [parent])
        try cancelAndRetry(parent)
        #expect(runAllTasks() == [])
        harness.install(view: 4, shards: KeyedSubmissionTests.allShards)
        #expect(runAllTasks() == [parent, child])
    }
}
