import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests that the checker of committed ledger entries detects each violation and reports no false positives.
@Suite(.secondTier) struct LedgerHistoryTests {
    private let ledger = LedgerID(1)
    private let task = TaskID(high: 7 << 16 | 0x7000, low: 1 << 63)

    private func served(_ events: [LedgerEvent], terms: [UInt64]? = nil, committed: UInt64? = nil) -> ServedLedger {
        var copy = LedgerCopy(id: ledger)
        for (index, event) in events.enumerated() { _ = copy.append(event, in: Term(terms?[index] ?? 1)) }
        return ServedLedger(copy: copy, term: Term(terms?.last ?? 1), committed: committed ?? UInt64(events.count))
    }

    private var accepted: LedgerEvent {
        .accepted(
            Acceptance(
                id: task, spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil))
    }

    private func leased(_ token: FencingToken) throws -> LedgerEvent {
        let name = try #require(NodeName("n1"))
        return .leased(
            task,
            Lease(
                token: token, holder: NodeID(name: name, generation: Generation(1)), at: Timestamp(milliseconds: 0),
                isStarted: true))
    }

    private func token(_ attempt: UInt32, term: UInt64 = 1) -> FencingToken {
        FencingToken(run: 1, term: Term(term), attempt: attempt)
    }

    private func completed(_ token: FencingToken) throws -> LedgerEvent {
        .completed(
            task, token, result: [], by: try #require(NodeName("n1")), at: Timestamp(milliseconds: Int64(token.attempt))
        )
    }

    private func failed(_ token: FencingToken) -> LedgerEvent {
        .failed(
            task, token, TaskFailure(type: "f", message: "", isRetryable: false), by: nil,
            at: Timestamp(milliseconds: 0))
    }

    private var changed: LedgerEvent { .changed(task, .high, due: nil, at: Timestamp(milliseconds: 0)) }

    private func retried(_ run: UInt32) -> LedgerEvent {
        .retried(task, run: run, enqueuedAt: .zero, at: Timestamp(milliseconds: 0))
    }

    @Test
    func secondRunHasItsOwnOutcome() throws {
        var history = LedgerHistory(id: ledger)
        let second = FencingToken(run: 2, term: Term(1), attempt: 1)
        let events = [
            accepted, changed, try leased(token(1)), failed(token(1)), retried(2), changed, try leased(second),
            try completed(second),
        ]
        let violation = history.appendCommittedEntries(of: served(events), onNode: 0)
        #expect(violation == nil)
        #expect(history.tasks[task]?.end?.token == second)
        #expect(history.tasks[task]?.earlierEnds == [1: token(1)])
    }

    @Test
    func normalTaskLifecycleIsValid() throws {
        var history = LedgerHistory(id: ledger)
        let events = [
            accepted, try leased(token(1)),
            .interrupted(task, token(1), isBlamed: true, at: Timestamp(milliseconds: 0)), try leased(token(2)),
            try completed(token(2)), .evicted(task),
        ]
        for count in 1...events.count {
            let violation = history.appendCommittedEntries(of: served(Array(events.prefix(count))), onNode: 0)
            #expect(violation == nil)
        }
        #expect(history.entryCount == events.count)
        #expect(history.tasks[task]?.isEvicted == true)
    }

    @Test
    func invalidCommitsAreDetected() throws {
        let cases: [(Invariant, [LedgerEvent])] = [
            (
                .tokenTwice,
                [
                    accepted, try leased(token(1)),
                    .interrupted(task, token(1), isBlamed: false, at: Timestamp(milliseconds: 0)), try leased(token(1)),
                ]
            ),
            (
                .tokenTwice,
                [
                    accepted, try leased(token(2)),
                    .interrupted(task, token(2), isBlamed: false, at: Timestamp(milliseconds: 0)), try leased(token(1)),
                ]
            ),
            (.tokenTwice, [accepted, try leased(token(1, term: 9))]),
            (.tokenTwice, [accepted, try leased(token(1)), try completed(token(1)), try leased(token(2))]),
            (.twoOutcomes, [accepted, try leased(token(1)), try completed(token(1)), try completed(token(2))]),
            (
                .twoOutcomes,
                [
                    accepted, try leased(token(1)), try completed(token(1)),
                    .cancelled(task, at: Timestamp(milliseconds: 0)),
                ]
            ),
            (
                .staleFailure,
                [
                    accepted, try leased(token(1)),
                    .interrupted(task, token(1), isBlamed: false, at: Timestamp(milliseconds: 0)), failed(token(1)),
                ]
            ),
            (
                .staleFailure,
                [
                    accepted, try leased(token(2)),
                    .interrupted(task, token(1), isBlamed: false, at: Timestamp(milliseconds: 0)),
                ]
            ),
            (.impossibleChange, [accepted, try leased(token(1)), changed]),
            (.impossibleChange, [accepted, try leased(token(1)), try completed(token(1)), changed]),
            (.impossibleChange, [accepted, retried(2)]),
            (.impossibleChange, [accepted, .cancelled(task, at: Timestamp(milliseconds: 0)), retried(3)]),
            (
                .tokenTwice,
                [accepted, try leased(token(1)), failed(token(1)), retried(2), try leased(token(2))]
            ),
            (
                .staleFailure,
                [accepted, try leased(token(1)), failed(token(1)), retried(2), try completed(token(1))]
            ),
            (.resurrected, [accepted, accepted]),
            (.resurrected, [accepted, try leased(token(1)), try completed(token(1)), .evicted(task), accepted]),
        ]
        for (invariant, events) in cases {
            var history = LedgerHistory(id: ledger)
            let before = history.appendCommittedEntries(of: served(Array(events.dropLast())), onNode: 0)
            #expect(before == nil, "\(invariant) too early: \(events)")
            let violation = history.appendCommittedEntries(of: served(events), onNode: 0)
            #expect(violation?.0 == invariant, "\(events)")
        }
    }

    @Test
    func conflictingEntryAtCommittedPositionIsDetected() throws {
        var history = LedgerHistory(id: ledger)
        let first = history.appendCommittedEntries(of: served([accepted, try leased(token(1))]), onNode: 0)
        #expect(first == nil)
        let second = history.appendCommittedEntries(
            of: served(
                [accepted, try leased(token(1, term: 2)), .cancelRequested(task, at: Timestamp(milliseconds: 0))],
                terms: [1, 2, 2]), onNode: 1)
        #expect(second?.0 == .conflictingCommits)
    }

    @Test
    func twoPrimariesInOneTermAreDetected() throws {
        var history = LedgerHistory(id: ledger)
        let first = history.appendCommittedEntries(of: served([accepted]), onNode: 0)
        #expect(first == nil)
        let second = history.appendCommittedEntries(
            of: served([accepted, .cancelRequested(task, at: Timestamp(milliseconds: 0))]), onNode: 1)
        #expect(second?.0 == .twoPrimaries)
    }

    @Test(arguments: [false, true])
    func onlyAnAdoptedTaskMayFailUnderATokenOfAnotherLedger(isAdopted: Bool) throws {
        let marker = KeyBinding(
            name: OrphanedCopy.adoptionMarkerKey(of: task, in: KeyShard(of: "k", in: .ordering)),
            body: BodyDigest(high: 0, low: 0), task: task, expiresAt: .zero)
        let interrupted = LedgerEvent.interrupted(task, token(1), isBlamed: false, at: Timestamp(milliseconds: 0))
        let events = [
            accepted, .keysBound(isAdopted ? [marker] : []), try leased(token(1)), interrupted, failed(token(5)),
        ]
        var history = LedgerHistory(id: ledger)
        #expect(history.appendCommittedEntries(of: served(events), onNode: 0)?.0 == (isAdopted ? nil : .staleFailure))
    }

    @Test
    func primaryWithLowerCommitIndexIsValid() throws {
        var history = LedgerHistory(id: ledger)
        let first = history.appendCommittedEntries(of: served([accepted, try leased(token(1))]), onNode: 0)
        #expect(first == nil)
        let second = history.appendCommittedEntries(
            of: served([accepted, try leased(token(1))], committed: 1), onNode: 1)
        #expect(second == nil)
    }

    @Test
    func replicaIsCheckedForAllCommittedEntries() throws {
        var history = LedgerHistory(id: ledger)
        let whole = served([accepted, try leased(token(1)), try completed(token(1))], committed: 2)
        _ = history.appendCommittedEntries(of: whole, onNode: 0)
        #expect(history.isContained(in: whole.copy) == true)
        #expect(history.isContained(in: served([accepted]).copy) == false)
        #expect(history.isContained(in: served([accepted, try leased(token(1))], terms: [1, 2]).copy) == false)
        #expect(history.isContained(in: LedgerCopy(id: ledger)) == false)
    }
}
