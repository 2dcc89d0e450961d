import ApusPrimitives
import Testing

@testable import ApusHistory

/// Pins the encoding of every history and archive type. Later versions read the files that this version writes, and
/// nodes of different versions exchange the requests and responses, so the recorded bytes must never change.
@Suite struct RecordedEncodingTests {
    private static let start = Timestamp(milliseconds: 1_800_000_000_000)
    private static let id = TaskID(high: 0x0102_0304_0506_0708, low: 0x090A_0B0C_0D0E_0F10)
    private static let key = ArchiveEntry.Key(finishedAt: start + .seconds(2), id: id)
    private static let query = HistoryQuery(
        from: start, until: start + .seconds(3600), resolution: .quarter, taskType: "mail", by: .taskType)

    private static var row: HistoryRow {
        let subject = HistoryRow.Subject(taskType: "mail", queue: "größe")
        var row = HistoryRow(at: start + .seconds(60))
        row.markWaitingTasksSampled()
        row.updateStats(for: subject) { stats in
            (stats.accepted, stats.started, stats.completed, stats.failed, stats.cancelled) = (300, 2, 3, 4, 5)
            (stats.expired, stats.failedAttempts, stats.timedOut, stats.interrupted) = (6, 7, 8, 9)
            (stats.waitingMinutes, stats.longestWait, stats.isPaused) = (10, .milliseconds(1500), true)
            stats.waits.add(.milliseconds(20))
            stats.runs.add(.seconds(3))
        }
        var error = HistoryErrorCount(group: 70_000, subject: subject, cause: "timeout", count: 2, at: start)
        error.last = start + .seconds(1)
        row.errors.add(error)
        return row
    }

    private func expectEncoding<Value: Packable & Equatable>(of value: Value, _ hexadecimal: String) throws {
        let bytes = value.packed
        let text = bytes.map { String(256 + Int($0), radix: 16).dropFirst() }.joined()
        #expect(text == hexadecimal.filter { !$0.isWhitespace }, "\(Value.self)")
        #expect(try Value(packed: bytes).packed == bytes, "\(Value.self)")
    }

    @Test func metricsMatchRecordedBytes() throws {
        try expectEncoding(
            of: Self.row,
            """
            e0f4f4c2b13402012200046d61696c076772c3b6c39f65ac0202030405060708090adc0b016101019b010101012500f0a204
            046d61696c076772c3b6c39f650774696d656f75740280a0f1c2b134e8a7f1c2b134
            """)
        var aggregate = HistoryAggregate()
        aggregate.add([Self.row], for: Self.query)
        try expectEncoding(
            of: aggregate,
            """
            011c0080a0f1c2b13402ac0202030405060708090adc0b016101019b010101012500046d61696c0180a0f1c2b1348080b801
            ac0202030405060708090adc0b016101019b010101012500f0a204046d61696c076772c3b6c39f650774696d656f75740280
            a0f1c2b134e8a7f1c2b134
            """)
    }

    @Test func metricsRequestsMatchRecordedBytes() throws {
        let file = HistorySegmentFile(HistorySegment(at: Self.start, node: try name("a"), process: 255), size: 300)
        let annotations = HistoryAnnotations([
            HistoryAnnotation(.deploy, key: "shop 1", text: "t", at: Self.start, taskTypes: ["a", "b"])
        ])
        try expectEncoding(
            of: HistoryAggregateRequest(Self.query, files: [file]),
            """
            80a0f1c2b13480fdccc4b134840701046d61696c0001097461736b5f7479706501133530303030302e612e66662e6d696e75
            746573ac02
            """)
        let inventory = HistoryInventory(process: 3, files: [file], annotations: annotations, knownSince: Self.start)
        try expectEncoding(
            of: inventory,
            """
            0301133530303030302e612e66662e6d696e75746573ac02011b00000673686f702031017480a0f1c2b134020161016280a0
            f1c2b1340180a0f1c2b134
            """)
        try expectEncoding(of: HistorySegmentChunk([1, 2, 255]), "030102ff")
    }

    @Test func archiveMatchesRecordedBytes() throws {
        var entry = ArchiveEntry(Self.key, status: 5, taskType: "mail", queue: "q")
        (entry.run, entry.startedAt, entry.workflow) = (200, Self.start, Self.id)
        (entry.worker, entry.idempotencyKey, entry.orderingKey) = ("w", "i", "o")
        (entry.submittedBy, entry.errorType, entry.cause) = ("s", "e", "c")
        entry.metadata = [.init(key: "k", value: "v")]
        var page = ArchivePage()
        (page.tasks, page.next, page.knownSince) = ([entry], Self.key, Self.start)
        try expectEncoding(
            of: page,
            """
            014900d0aff1c2b1340102030405060708090a0b0c0d0e0f1005c8010180a0f1c2b134010102030405060708090a0b0c0d0e
            0f10046d61696c017101770169016f01730165016301016b017601d0aff1c2b1340102030405060708090a0b0c0d0e0f1001
            80a0f1c2b134
            """)
        var search = ArchiveQuery(text: "a", limit: 200)
        (search.statuses, search.queue, search.labels, search.before) = (0x130, "q", entry.metadata, Self.key)
        try expectEncoding(of: search, "c701b0020101610001017101016b017601d0aff1c2b1340102030405060708090a0b0c0d0e0f10")
        try expectEncoding(
            of: HiddenRuns([.init(Self.id), .init(Self.id, upTo: 2)]),
            "020102030405060708090a0b0c0d0e0f10ffffffff0f0102030405060708090a0b0c0d0e0f1002")
    }
}
