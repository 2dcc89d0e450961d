import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests rebuilding ledgers from journal records.
@Suite struct StoredLedgersTests {
    static let other = LedgerID(2)

    /// Returns a record with the term 1 entries in `range`, committed up to `committed`.
    static func entriesRecord(
        _ range: ClosedRange<UInt64>, of ledger: LedgerID = Sample.ledger, into target: JournalRecord.Target = .held,
        committed: UInt64 = 0
    ) -> JournalRecord {
        .entries(ledger, target, range.map { Sample.entry(1, $0) }, committed: committed)
    }

    static func taskRecord(_ number: UInt64) -> TaskRecord { TaskRecord(Sample.acceptance(number)) }

    static func replay(_ records: [JournalRecord]) throws(StoredLedgers.Corruption) -> StoredLedgers {
        var stored = StoredLedgers()
        for record in records { try stored.apply(record) }
        return stored
    }

    static func taskNumbers(_ stored: StoredLedgers, of ledger: LedgerID = Sample.ledger) -> [UInt64]? {
        stored.copies.first { $0.id == ledger }?.state.sortedIDs.map(\.low)
    }

    @Test func entriesOfDifferentLedgersAreKeptSeparate() throws {
        let stored = try Self.replay([
            Self.entriesRecord(1...2), Self.entriesRecord(1...1, of: Self.other),
            Self.entriesRecord(3...3, committed: 2), .opened,
        ])
        #expect(stored.copies.map(\.id) == [Sample.ledger, Self.other])
        #expect(Self.taskNumbers(stored) == [1, 2, 3])
        #expect(stored.copies.first?.last == Sample.position(1, 3))
        #expect(stored.copies.first?.committed == 2)
        #expect(stored.copies.first?.uncommitted == [Sample.entry(1, 3)])
        #expect(Self.taskNumbers(stored, of: Self.other) == [1])
    }

    @Test func highestSeenTermIsRestored() throws {
        let stored = try Self.replay([
            Self.entriesRecord(1...1), .seen(Sample.ledger, Term(4)), .seen(Self.other, Term(2)),
        ])
        #expect(stored.copies.map(\.highestTerm) == [Term(4), Term(2)])
    }

    static let inconsistentJournals: [[JournalRecord]] = [
        [entriesRecord(2...2)], [entriesRecord(1...2), entriesRecord(4...4)],
        [entriesRecord(1...2), entriesRecord(2...3)],
        [
            .entries(Sample.ledger, .held, [Sample.entry(2, 1)], committed: 0),
            .entries(Sample.ledger, .held, [Sample.entry(1, 2)], committed: 0),
        ],
        [entriesRecord(1...1, into: .incoming)], [.copyRecords(Sample.ledger, .incoming, [])],
        [.copyRecords(Sample.ledger, .snapshot, [])],
        [.copyEnds(Sample.ledger, .incoming, committed: 0, evictedUpTo: nil)],
        [entriesRecord(1...2), .dropped(Sample.ledger), entriesRecord(3...3)],
    ]

    @Test(arguments: inconsistentJournals.indices) func inconsistentRecordsAreReportedAsCorruption(_ index: Int) {
        #expect(throws: StoredLedgers.Corruption.self) { try Self.replay(Self.inconsistentJournals[index]) }
    }

    static let unreadable = StoredLedgers.Unreadable(ledger: Sample.ledger, segment: 1, offset: 7, description: "")

    @Test func unreadableRecordDisablesOnlyItsOwnLedger() throws {
        var stored = try Self.replay([Self.entriesRecord(1...2), Self.entriesRecord(1...1, of: Self.other)])
        stored.markUnreadable(Self.unreadable)
        for record in [
            Self.entriesRecord(4...5), .seen(Sample.ledger, Term(3)), Self.entriesRecord(2...2, of: Self.other),
        ] {
            try stored.apply(record)
        }
        #expect(stored.copies.map(\.id) == [Self.other] && Self.taskNumbers(stored, of: Self.other) == [1, 2])
        #expect(stored.unreadableLedgers == [Self.unreadable])
        // The ledger's primary then sends a full copy.
        for record in [
            .copyBegins(Sample.ledger, .incoming, position: Sample.position(1, 7), seen: Term(1)),
            .copyRecords(Sample.ledger, .incoming, [Self.taskRecord(5)]),
            .copyEnds(Sample.ledger, .incoming, committed: 7, evictedUpTo: nil),
        ] as [JournalRecord] { try stored.apply(record) }
        #expect(stored.unreadableLedgers.isEmpty && Self.taskNumbers(stored) == [5])
    }

    @Test func replayContinuesPastAnAllowedGap() throws {
        var stored = try Self.replay([Self.entriesRecord(1...2)])
        stored.allowGap(in: Sample.ledger)
        try stored.apply(Self.entriesRecord(5...6))
        #expect(Self.taskNumbers(stored) == [1, 2, 5, 6] && stored.copies.first?.last == Sample.position(1, 6))
        #expect(stored.unreadableLedgers.isEmpty)
    }

    @Test func incomingCopyReplacesTheLedgerOnlyWhenComplete() throws {
        var records: [JournalRecord] = [
            Self.entriesRecord(1...3),
            .copyBegins(Sample.ledger, .incoming, position: Sample.position(1, 7), seen: Term(1)),
            .copyRecords(Sample.ledger, .incoming, [Self.taskRecord(5)]), Self.entriesRecord(8...8, into: .incoming),
            .copyRecords(Sample.ledger, .incoming, [Self.taskRecord(6)]),
        ]
        #expect(Self.taskNumbers(try Self.replay(records)) == [1, 2, 3])
        records.append(.copyEnds(Sample.ledger, .incoming, committed: 8, evictedUpTo: Sample.task(4)))
        let stored = try Self.replay(records + [Self.entriesRecord(9...9)])
        #expect(Self.taskNumbers(stored) == [5, 6, 8, 9])
        #expect(stored.copies.first?.state.evictions.mayContain(Sample.task(4)) == true)
        #expect(stored.copies.first?.state.evictions.mayContain(Sample.task(10)) == false)
    }

    /// The journal starts at the snapshot's start marker, because earlier records were deleted.
    @Test func snapshotReplacesEarlierRecords() throws {
        var stored = StoredLedgers()
        stored.handleSnapshotStart()
        // This entry arrives before the ledger's snapshot and has no preceding history. The snapshot that follows
        // includes it.
        try stored.apply(Self.entriesRecord(8...8))
        try stored.apply(.copyBegins(Sample.ledger, .snapshot, position: Sample.position(1, 8), seen: Term(3)))
        try stored.apply(.copyTail(Sample.ledger, .snapshot, [Sample.entry(1, 8)]))
        try stored.apply(.copyRecords(Sample.ledger, .snapshot, [Self.taskRecord(2)]))
        try stored.apply(Self.entriesRecord(9...9))
        try stored.apply(.copyRecords(Sample.ledger, .snapshot, [Self.taskRecord(8)]))
        try stored.apply(.copyEnds(Sample.ledger, .snapshot, committed: 7, evictedUpTo: nil))
        try stored.apply(Self.entriesRecord(10...10))
        try stored.apply(Self.entriesRecord(1...1, of: Self.other))
        stored.handleSnapshotEnd()
        try stored.apply(Self.entriesRecord(11...11))
        #expect(Self.taskNumbers(stored) == [2, 8, 9, 10, 11])
        #expect(stored.copies.first?.highestTerm == Term(3))
        #expect(stored.copies.first?.uncommitted.map(\.position.sequence) == [8, 9, 10, 11])
        #expect(Self.taskNumbers(stored, of: Self.other) == [1])
    }

    @Test func incompleteSnapshotIsDiscarded() throws {
        var stored = try Self.replay([Self.entriesRecord(1...2)])
        stored.handleSnapshotStart()
        try stored.apply(.copyBegins(Sample.ledger, .snapshot, position: Sample.position(1, 2), seen: Term(1)))
        try stored.apply(Self.entriesRecord(3...3))
        #expect(Self.taskNumbers(stored) == [1, 2, 3])
        // The next snapshot starts from scratch.
        stored.handleSnapshotStart()
        stored.handleSnapshotEnd()
        #expect(Self.taskNumbers(stored) == [1, 2, 3])
    }

    @Test func copyReceivedDuringASnapshotReplacesTheLedgerAndItsSnapshot() throws {
        var stored = try Self.replay([Self.entriesRecord(1...2)])
        stored.handleSnapshotStart()
        try stored.apply(.copyBegins(Sample.ledger, .snapshot, position: Sample.position(1, 2), seen: Term(1)))
        try stored.apply(.copyBegins(Sample.ledger, .incoming, position: Sample.position(2, 9), seen: Term(2)))
        try stored.apply(.copyRecords(Sample.ledger, .incoming, [Self.taskRecord(7)]))
        try stored.apply(.copyEnds(Sample.ledger, .incoming, committed: 9, evictedUpTo: nil))
        try stored.apply(.copyRecords(Sample.ledger, .snapshot, [Self.taskRecord(7)]))
        try stored.apply(.copyEnds(Sample.ledger, .snapshot, committed: 9, evictedUpTo: nil))
        stored.handleSnapshotEnd()
        #expect(Self.taskNumbers(stored) == [7])
        #expect(stored.copies.first?.last == Sample.position(2, 9))
    }

    @Test func snapshotWriterHandlesLedgersDroppedAndAddedMidSnapshot() throws {
        var held: [LedgerID: LedgerCopy] = [:]
        for id in [Sample.ledger, Self.other] {
            var copy = LedgerCopy(id: id)
            for sequence in 1...4 { copy.apply(Sample.entry(1, UInt64(sequence))) }
            held[id] = copy
        }
        var writer = SnapshotWriter()
        var stored = StoredLedgers()
        stored.handleSnapshotStart()
        var parts = 0
        while let part = writer.nextRecords(
            ledgers: held.keys.sorted(), within: Bound(bytes: 1), replicaOfLedger: { held[$0] })
        {
            for record in part { try stored.apply(record) }
            parts += 1
            if parts == 2 {
                held[Sample.ledger] = nil
                writer.discardProgress(ofDroppedLedger: Sample.ledger)
                try stored.apply(.dropped(Sample.ledger))
            } else if parts == 3 {
                // The ledger returns as a different copy.
                held[Sample.ledger] = LedgerCopy(id: Sample.ledger, last: Sample.position(2, 1))
            }
        }
        stored.handleSnapshotEnd()
        #expect(parts > 5, "one task per part")
        #expect(Self.taskNumbers(stored) == [])
        #expect(stored.copies.first?.last == Sample.position(2, 1))
        #expect(Self.taskNumbers(stored, of: Self.other) == [1, 2, 3, 4])
    }
}
