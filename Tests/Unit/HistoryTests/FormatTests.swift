import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct FormatTests {
    /// Checks that the values round-trip, and that every mutated encoding that decodes also round-trips.
    private func expectRoundTripAndFuzz<Value: Packable & Equatable>(_ values: [Value]) async throws {
        for value in values { #expect(try Value(packed: value.packed) == value) }
        var mutator = Mutator(values.map(\.packed))
        let accepted = try await mutator.run(300) { bytes in
            guard let value = try? Value(packed: bytes) else { return false }
            let again = try Value(packed: value.packed)
            #expect(again.packed == value.packed)
            return true
        }
        #expect(accepted > 0 && accepted < Mutator.rounds(300), "\(Value.self)")
    }

    @Test func fuzzedValuesRoundTripOrAreRejected() async throws {
        var samples = HistorySamples(seed: 1)
        let rows = (0..<20).map { _ in samples.randomRow(at: samples.randomTime()) }
        let tasks = (0..<20).map { _ in samples.randomEntry() }
        let query = HistoryQuery(
            from: HistorySamples.start, until: HistorySamples.start + .seconds(3600), resolution: .quarter,
            by: .taskType)
        var aggregate = HistoryAggregate()
        aggregate.add(rows, for: query)
        let file = HistorySegmentFile(
            HistorySegment(at: HistorySamples.start, node: try name("a.b-1"), process: .max), size: 7)
        let annotations = HistoryAnnotations([
            HistoryAnnotation(.deploy, key: "shop 1", text: "t", at: HistorySamples.start, taskTypes: ["b", "a"])
        ])
        var (page, search) = (ArchivePage(), ArchiveQuery(text: "a", limit: Limits.pageTasks))
        (page.tasks, page.next, search.before) = (tasks, tasks[0].key, tasks[1].key)
        try await expectRoundTripAndFuzz(rows)
        try await expectRoundTripAndFuzz(tasks)
        try await expectRoundTripAndFuzz([aggregate])
        try await expectRoundTripAndFuzz([HistoryAggregateRequest(query, files: [file])])
        try await expectRoundTripAndFuzz([
            HistoryInventory(process: 3, files: [file], annotations: annotations, knownSince: HistorySamples.start)
        ])
        try await expectRoundTripAndFuzz([page])
        try await expectRoundTripAndFuzz([search])
        try await expectRoundTripAndFuzz([HiddenRuns(tasks.map { .init($0.key.id) })])
    }

    /// The encoding must not change, because later versions read the files that this version writes.
    @Test func archiveEntryMatchesGoldenBytes() {
        let key = ArchiveEntry.Key(finishedAt: Timestamp(milliseconds: 300), id: TaskID(high: 1, low: 2))
        var task = ArchiveEntry(key, status: 4, taskType: "t", queue: "q")
        task.metadata = [.init(key: "k", value: "v")]
        let text = Blocks.makeBlock(containing: task.packed).map {
            String(String(256 + Int($0), radix: 16).dropFirst())
        }.joined()
        let header = "ffc0500127000000a7155614"
        #expect(text == header + "2500ac0200000000000000010000000000000002040100000174017100000000000001016b0176")
    }

    @Test(arguments: 0..<20 as Range<UInt64>) func corruptionLosesOnlyAffectedBlock(seed: UInt64) {
        var samples = HistorySamples(seed: seed)
        let bodies = (0..<8).map { _ in samples.randomEntry().packed }
        var blocks = bodies.map(Blocks.makeBlock)
        let (torn, flipped) = (samples.randomInt(below: 4), 4 + samples.randomInt(below: 4))
        blocks[torn].removeLast(1 + samples.randomInt(below: blocks[torn].count))
        blocks[flipped][samples.randomInt(below: blocks[flipped].count)] ^= 1 << UInt8(samples.randomInt(below: 8))
        let file = Array(blocks.joined()) + [UInt8](repeating: 0, count: 30)
        let intact = bodies.indices.filter { $0 != torn && $0 != flipped }.map { bodies[$0] }
        #expect(Blocks.validBodyRanges(in: file).map { Array(file[$0]) } == intact)
    }

    @Test(arguments: [0, 1]) func oversizedArchiveEntryIsTruncatedToLimits(excess: Int) throws {
        var samples = HistorySamples(seed: 2)
        var task = samples.randomEntry()
        let text = String(repeating: "x", count: Limits.packedTextBytes + excess)
        (task.taskType, task.queue, task.worker, task.cause) = (text, text, text, text)
        (task.idempotencyKey, task.orderingKey, task.submittedBy, task.errorType) = (text, text, text, text)
        task.metadata = Array(repeating: .init(key: text, value: text), count: Limits.metadataEntries + excess)
        let read = try ArchiveEntry(packed: task.packed)
        #expect(read.metadata.count == Limits.metadataEntries && read.cause.utf8.count == Limits.packedTextBytes)
        #expect((read == task) == (excess == 0))
    }

    @Test func queriesOverLimitsAreRejected() throws {
        func packedQuery(intervals count: Int) -> [UInt8] {
            HistoryQuery(
                from: HistorySamples.start, until: HistorySamples.start + .seconds(60 * count), resolution: .minute
            )
            .packed
        }
        #expect(
            try HistoryQuery(packed: packedQuery(intervals: Limits.historyQueryIntervals)).intervalCount
                == Limits.historyQueryIntervals)
        #expect(throws: WireError.tooLarge("steps")) {
            try HistoryQuery(packed: packedQuery(intervals: Limits.historyQueryIntervals + 1))
        }
        #expect(throws: WireError.tooLarge("size")) {
            try ArchiveQuery(packed: ArchiveQuery(limit: Limits.pageTasks + 1).packed)
        }
        #expect(throws: WireError.trailingBytes(1)) { try ArchiveQuery(packed: ArchiveQuery().packed + [1]) }
    }

    @Test(arguments: [
        "marks", "1.a.0f.minutes", "1.../x.f.minutes", "1.a.f.hours", "01.a.f.minutes", "4294967295.a.f.minutes",
    ])
    func invalidSegmentFileNamesAreRejected(name: String) { #expect(HistorySegmentFile(name: name, size: 1) == nil) }
}
