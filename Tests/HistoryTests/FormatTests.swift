import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct FormatTests {
    /// What was written is read; and of changed bytes, what is accepted can be written and read again.
    private func check<Value: Packable & Equatable>(_ values: [Value]) async throws {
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

    @Test func fuzzedValuesAreReadAsWrittenOrRefused() async throws {
        var samples = Samples(seed: 1)
        let rows = (0..<20).map { _ in samples.row(at: samples.time()) }
        let tasks = (0..<20).map { _ in samples.task() }
        let query = HistoryQuery(
            from: Samples.start, until: Samples.start + .seconds(3600), step: .quarter, by: .taskType)
        var sums = HistoryAggregate()
        sums.add(rows, for: query)
        let file = HistorySegmentFile(
            HistorySegment(at: Samples.start, node: try name("a.b-1"), process: .max), size: 7)
        let marks = HistoryAnnotations([
            HistoryAnnotation(.deploy, key: "shop 1", text: "t", at: Samples.start, taskTypes: ["b", "a"])
        ])
        var (page, search) = (ArchivePage(), ArchiveQuery(text: "a", limit: Limits.pageTasks))
        (page.tasks, page.next, search.before) = (tasks, tasks[0].key, tasks[1].key)
        try await check(rows)
        try await check(tasks)
        try await check([sums])
        try await check([HistoryAggregateRequest(query, files: [file])])
        try await check([HistoryInventory(process: 3, files: [file], annotations: marks, knownSince: Samples.start)])
        try await check([page])
        try await check([search])
        try await check([HiddenRuns(tasks.map { .init($0.key.id) })])
    }

    /// Later versions read what this one has written.
    @Test func theBytesOfALineStay() {
        let key = ArchiveEntry.Key(finishedAt: Timestamp(milliseconds: 300), id: TaskID(high: 1, low: 2))
        var task = ArchiveEntry(key, status: 4, taskType: "t", queue: "q")
        task.metadata = [.init(key: "k", value: "v")]
        let text = Blocks.makeBlock(containing: task.packed).map {
            String(String(256 + Int($0), radix: 16).dropFirst())
        }.joined()
        let header = "ffc0500127000000a7155614"
        #expect(text == header + "2500ac0200000000000000010000000000000002040100000174017100000000000001016b0176")
    }

    @Test(arguments: 0..<20 as Range<UInt64>) func damageLosesOnlyItsBlock(seed: UInt64) {
        var samples = Samples(seed: seed)
        let bodies = (0..<8).map { _ in samples.task().packed }
        var blocks = bodies.map(Blocks.makeBlock)
        let (torn, flipped) = (samples.number(below: 4), 4 + samples.number(below: 4))
        blocks[torn].removeLast(1 + samples.number(below: blocks[torn].count))
        blocks[flipped][samples.number(below: blocks[flipped].count)] ^= 1 << UInt8(samples.number(below: 8))
        let file = Array(blocks.joined()) + [UInt8](repeating: 0, count: 30)
        let left = bodies.indices.filter { $0 != torn && $0 != flipped }.map { bodies[$0] }
        #expect(Blocks.validBodyRanges(in: file).map { Array(file[$0]) } == left)
    }

    @Test(arguments: [0, 1]) func theLongestLineIsRead(excess: Int) throws {
        var samples = Samples(seed: 2)
        var task = samples.task()
        let text = String(repeating: "x", count: Limits.packedTextBytes + excess)
        (task.taskType, task.queue, task.worker, task.cause) = (text, text, text, text)
        (task.idempotencyKey, task.orderingKey, task.submittedBy, task.errorType) = (text, text, text, text)
        task.metadata = Array(repeating: .init(key: text, value: text), count: Limits.metadataEntries + excess)
        let read = try ArchiveEntry(packed: task.packed)
        #expect(read.metadata.count == Limits.metadataEntries && read.cause.utf8.count == Limits.packedTextBytes)
        #expect((read == task) == (excess == 0))
    }

    @Test func queriesBeyondTheirBoundsAreRefused() throws {
        func steps(_ count: Int) -> [UInt8] {
            HistoryQuery(from: Samples.start, until: Samples.start + .seconds(60 * count), step: .minute).packed
        }
        #expect(try HistoryQuery(packed: steps(Limits.historyQuerySteps)).steps == Limits.historyQuerySteps)
        #expect(throws: UnpackError()) { try HistoryQuery(packed: steps(Limits.historyQuerySteps + 1)) }
        #expect(throws: UnpackError()) { try ArchiveQuery(packed: ArchiveQuery(limit: Limits.pageTasks + 1).packed) }
        #expect(throws: UnpackError()) { try ArchiveQuery(packed: ArchiveQuery().packed + [1]) }
    }

    @Test(arguments: [
        "marks", "1.a.0f.minutes", "1.../x.f.minutes", "1.a.f.hours", "01.a.f.minutes", "4294967295.a.f.minutes",
    ])
    func otherFilesAreNoSheets(name: String) { #expect(HistorySegmentFile(name: name, size: 1) == nil) }
}
