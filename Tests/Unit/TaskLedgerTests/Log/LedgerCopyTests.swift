import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests which log positions a ledger copy can verify, and which entries it retains.
@Suite struct LedgerCopyTests {
    static func makeCopy(_ entries: [LedgerEntry]) -> LedgerCopy {
        var copy = LedgerCopy(id: Sample.ledger)
        for entry in entries { copy.apply(entry) }
        return copy
    }

    @Test func containsDistinguishesDivergentLogs() {
        let copy = Self.makeCopy([Sample.entry(1, 1), Sample.entry(1, 2), Sample.entry(3, 3)])
        #expect(copy.contains(.start) == true)
        #expect(copy.contains(Sample.position(1, 2)) == true)
        #expect(copy.contains(Sample.position(3, 3)) == true)
        #expect(copy.contains(Sample.position(2, 2)) == false)
        #expect(copy.contains(Sample.position(2, 3)) == false)
        #expect(copy.contains(Sample.position(3, 4)) == false)
    }

    @Test func fullCopyHasNoHistoryBeforeItsStartPosition() {
        var copy = LedgerCopy(id: Sample.ledger, last: Sample.position(2, 10))
        #expect(copy.contains(Sample.position(2, 10)) == true)
        #expect(copy.contains(Sample.position(1, 10)) == false)
        #expect(copy.contains(Sample.position(1, 9)) == nil)
        copy.apply(Sample.entry(2, 11))
        #expect(copy.contains(Sample.position(2, 11)) == true)
        #expect(copy.contains(Sample.position(2, 10)) == nil)
        #expect(copy.entries(afterSequence: 9, within: Bound(bytes: 1000)) == nil)
        #expect(copy.entries(afterSequence: 10, within: Bound(bytes: 1000))?.count == 1)
        #expect(copy.entries(afterSequence: 11, within: Bound(bytes: 1000))?.isEmpty == true)
        #expect(copy.position(atSequence: 9) == nil)
    }

    @Test func batchesAreBoundedByBytesAndNeverEmpty() {
        let copy = Self.makeCopy((1...5).map { Sample.entry(1, $0, payload: 1000) })
        #expect(copy.entries(afterSequence: 0, within: Bound(bytes: 1))?.count == 1)
        #expect(
            copy.entries(afterSequence: 0, within: Bound(bytes: 3 * Sample.entry(1, 1, payload: 1000).event.cost))?
                .count == 3)
        #expect(copy.entries(afterSequence: 3)?.map(\.position.sequence) == [4, 5])
    }

    @Test func onlyCommittedEntriesAreTrimmed() {
        var copy = Self.makeCopy((1...20).map { Sample.entry(1, $0, payload: 1 << 20) })
        #expect(copy.recentEntries.count == 20)
        copy.commit(upTo: 5)
        #expect(copy.recentEntries.first?.position.sequence == 6)
        copy.commit(upTo: 20)
        #expect(copy.recentEntries.reduce(0) { $0 + $1.event.cost } <= Limits.recentBytes)
        #expect(copy.recentEntries.last?.position == copy.last)
        #expect(copy.state.tasks.count == 20)
    }

    @Test func committedEntriesAreKeptUpToTheirLimit() {
        var copy = LedgerCopy(id: Sample.ledger)
        for _ in 0...Limits.recentEntries {
            _ = copy.append(.cancelRequested(Sample.task(1), at: Sample.timestamp), in: .first)
        }
        copy.commit(upTo: .max)
        #expect(copy.committed == copy.last.sequence)
        #expect(copy.recentEntries.count == Limits.recentEntries)
    }
}

/// Tests a replica's replies to its primary, including the rejection of earlier terms (rule R2).
@Suite struct ReplicaTests {
    static func makeReplica(_ entries: [LedgerEntry] = [], committed: UInt64 = 0) -> Replica {
        var copy = LedgerCopyTests.makeCopy(entries)
        copy.commit(upTo: committed)
        return Replica(copy)
    }

    static let history = [Sample.entry(1, 1), Sample.entry(1, 2), Sample.entry(1, 3)]

    /// Append requests and their expected replies. The replica's log ends at 1:3 (term:sequence) and is committed up to
    /// 1:1.
    static let table: [(request: AppendRequest, reply: ReplicaReply)] = [
        (Sample.appendRequest(1, after: Sample.position(1, 3)), .held(Sample.position(1, 3))),
        (Sample.appendRequest(1, after: Sample.position(1, 3), [Sample.entry(1, 4)]), .held(Sample.position(1, 4))),
        (Sample.appendRequest(2, after: Sample.position(1, 3), [Sample.entry(2, 4)]), .held(Sample.position(2, 4))),
        // The same primary resends entries after a broken link.
        (Sample.appendRequest(1, after: Sample.position(1, 1), [history[1]]), .held(Sample.position(1, 3))),
        (Sample.appendRequest(1, after: .start, history + [Sample.entry(1, 4)]), .held(Sample.position(1, 4))),
        // A later primary has a shorter log, so the replica's remaining entries diverge from it.
        (
            Sample.appendRequest(2, after: Sample.position(1, 1), [history[1]]),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
        (
            Sample.appendRequest(2, after: Sample.position(1, 2)),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
        // The primary's log has diverged.
        (
            Sample.appendRequest(3, after: Sample.position(2, 3)),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
        (
            Sample.appendRequest(3, after: Sample.position(2, 9), offerAfter: 2),
            mismatchReply(Sample.position(1, 3), [history[2]])
        ),
        (
            Sample.appendRequest(3, after: Sample.position(1, 2), [Sample.entry(2, 3)]),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
        // The request skips a sequence number.
        (
            Sample.appendRequest(1, after: Sample.position(1, 3), [Sample.entry(1, 5)]),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
        // The entry's term is higher than the request's term.
        (
            Sample.appendRequest(1, after: Sample.position(1, 3), [Sample.entry(2, 4)]),
            mismatchReply(Sample.position(1, 3), Array(history[1...]))
        ),
    ]

    static func mismatchReply(_ last: LogPosition, _ tail: [LedgerEntry]) -> ReplicaReply {
        .mismatch(last: last, tail: tail, isComplete: true)
    }

    @Test(arguments: table) func eachAppendRequestGetsTheExpectedReply(request: AppendRequest, reply: ReplicaReply) {
        var replica = Self.makeReplica(Self.history, committed: 1)
        #expect(replica.handle(request) == reply)
        #expect(replica.followedTerm == request.term)
    }

    @Test func sealedReplicaRejectsLowerTerms() {
        var replica = Self.makeReplica(Self.history)
        replica.seal(Term(2))
        #expect(replica.handle(Sample.appendRequest(1, after: Sample.position(1, 3))) == .sealed(Term(2)))
        #expect(replica.handle(Sample.appendRequest(2, after: Sample.position(1, 3))) == .held(Sample.position(1, 3)))
        _ = replica.handle(Sample.appendRequest(5, after: Sample.position(1, 3)))
        #expect(replica.handle(Sample.appendRequest(4, after: Sample.position(1, 3))) == .sealed(Term(5)))
        let copy = CopyRequest(
            ledger: Sample.ledger, term: Term(4), number: 1, isFirst: true, isLast: true, position: .start, records: [],
            committed: 0)
        #expect(replica.handle(copy) == .sealed(Term(5)))
    }

    static func makeChunk(
        _ first: Bool, _ last: Bool, _ position: LogPosition, _ tasks: [UInt64], term: UInt64 = 2, number: UInt64 = 1
    ) -> CopyRequest {
        CopyRequest(
            ledger: Sample.ledger, term: Term(term), number: number, isFirst: first, isLast: last, position: position,
            records: tasks.map { TaskRecord(Sample.acceptance($0)) }, committed: 0)
    }

    @Test func fullCopyReplacesTheStateAtomicallyOnItsLastChunk() {
        var replica = Self.makeReplica(Self.history)
        #expect(replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11])) == .copying)
        #expect(
            replica.handle(Sample.appendRequest(2, after: Sample.position(2, 9), [Sample.entry(2, 10)])) == .copying)
        #expect(replica.copy.last == Sample.position(1, 3), "acknowledged entries are kept until the last chunk")
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 10), [12])) == .held(Sample.position(2, 10)))
        #expect(replica.copy.state.sortedIDs == [10, 11, 12].map(Sample.task))
    }

    @Test func outOfSequenceChunkIsRejected() {
        var replica = Self.makeReplica(Self.history)
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 9), [11]))
                == Self.mismatchReply(Sample.position(1, 3), []))
        _ = replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11]))
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 10), [12]))
                == Self.mismatchReply(Sample.position(1, 3), []))
        _ = replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11]))
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 9), [12], term: 3))
                == Self.mismatchReply(Sample.position(1, 3), []))
        #expect(replica.copy.last == Sample.position(1, 3))
    }

    /// A broken link may deliver an old request after its replacement link has delivered newer requests. The old
    /// request must not undo acknowledged entries.
    @Test func copyOlderThanTheReplicasStateIsRejected() {
        var replica = Self.makeReplica(Self.history)
        #expect(
            replica.handle(Self.makeChunk(true, true, Sample.position(2, 9), [11], number: 2))
                == .held(Sample.position(2, 9)))
        #expect(
            replica.handle(Sample.appendRequest(2, after: Sample.position(2, 9), [Sample.entry(2, 10)]))
                == .held(Sample.position(2, 10)))
        for number in [1, 2, 3] as [UInt64] {
            #expect(
                replica.handle(Self.makeChunk(true, true, Sample.position(2, 8), [12], number: number))
                    == Self.mismatchReply(Sample.position(2, 10), []))
            #expect(
                replica.handle(Self.makeChunk(true, false, Sample.position(1, 9), [12], number: number))
                    == Self.mismatchReply(Sample.position(2, 10), []))
        }
        #expect(!replica.isReceiving)
        #expect(replica.copy.state.sortedIDs == [10, 11].map(Sample.task))
        // A later primary's copy may be shorter, because the missing entries were never committed.
        #expect(
            replica.handle(Self.makeChunk(true, true, Sample.position(2, 9), [11], term: 3, number: 1))
                == .held(Sample.position(2, 9)))
    }

    @Test func chunksOfDifferentCopiesAreNotCombined() {
        var replica = Self.makeReplica(Self.history)
        _ = replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11], number: 2))
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 9), [13], number: 1))
                == Self.mismatchReply(Sample.position(1, 3), []))
        #expect(replica.copy.last == Sample.position(1, 3))
        _ = replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11], number: 3))
        _ = replica.handle(Self.makeChunk(false, false, Sample.position(2, 9), [12], number: 3))
        #expect(
            replica.handle(Self.makeChunk(false, true, Sample.position(2, 9), [13], number: 3))
                == .held(Sample.position(2, 9)))
        #expect(replica.copy.state.sortedIDs == [11, 12, 13].map(Sample.task))
    }

    /// The link broke during a copy. The primary's probe must get the position of the last complete state.
    @Test func probeAbandonsAnUnfinishedCopy() {
        var replica = Self.makeReplica(Self.history)
        _ = replica.handle(Self.makeChunk(true, false, Sample.position(2, 9), [11]))
        #expect(
            replica.handle(Sample.appendRequest(2, after: Sample.position(2, 9)))
                == Self.mismatchReply(Sample.position(1, 3), Self.history))
    }

    @Test func tailIsSplitAtTheFrameSizeAndCanBeResumed() {
        let entries = (1...6).map { Sample.entry(1, $0, payload: Bound.offer.bytes / 4) }
        let replica = Self.makeReplica(entries)
        let first = replica.uncommittedEntries(after: 0)
        #expect(!first.isWhole)
        #expect(first.entries.reduce(0) { $0 + $1.event.cost } <= Bound.offer.bytes)
        let remainder = replica.uncommittedEntries(after: first.entries.last?.position.sequence ?? 0)
        #expect(remainder.isWhole)
        #expect(first.entries + remainder.entries == entries)
    }

    @Test func tailAfterAFullCopyIsLimitedToTheFrameSize() {
        var replica = Replica(LedgerCopy(id: Sample.ledger, last: Sample.position(2, 10)))
        _ = replica.handle(
            Sample.appendRequest(
                2, after: Sample.position(2, 10), (11...16).map { Sample.entry(2, $0, payload: Bound.offer.bytes / 4) })
        )
        let tail = replica.uncommittedEntries(after: 0)
        #expect(!tail.isWhole)
        #expect(tail.entries.reduce(0) { $0 + $1.event.cost } <= Bound.offer.bytes)
    }
}
