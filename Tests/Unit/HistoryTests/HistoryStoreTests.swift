import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct HistoryStoreTests {
    private let directory = InMemoryHistoryDirectory()
    private let subject = HistoryRow.Subject(taskType: "a", queue: "q")

    private func time(minute: Int) -> Timestamp { HistorySamples.start + .seconds(60 * minute) }

    private func row(minute: Int, completed: UInt64 = 1) -> HistoryRow {
        var row = HistoryRow(at: time(minute: minute))
        row.updateStats(for: subject) { $0.completed = completed }
        return row
    }

    private func query(_ resolution: HistoryResolution, hours: Int = 24) -> HistoryQuery {
        HistoryQuery(from: HistorySamples.start, until: time(minute: 60 * hours), resolution: resolution, by: .taskType)
    }

    /// Aggregates the history of all nodes in the same way as a cluster-wide query.
    private func clusterAggregate(_ nodes: [NodeName: HistoryStore], _ query: HistoryQuery) throws -> HistoryAggregate {
        var sums = HistoryAggregate()
        for (name, files) in HistoryInventory.assignSegments(from: try nodes.mapValues { try $0.inventory(for: query) })
        {
            let history = try #require(nodes[name])
            sums.add(
                try history.aggregate(
                    for: HistoryAggregateRequest(query, files: files), currentRow: HistoryRow(at: .last)))
        }
        return sums
    }

    private func replicate(_ source: HistoryStore, to target: HistoryStore) throws {
        for file in try target.filesToFetch(from: try source.inventory(for: query(.hour, hours: 500)).files) {
            let part = try source.readChunk(following: file)
            #expect(try target.appendChunkIfUnchanged(part, to: file))
            #expect(try !target.appendChunkIfUnchanged(part, to: file))
        }
    }

    @Test(arguments: 0..<5 as Range<UInt64>) func downsamplingPreservesQuarterHourTotals(seed: UInt64) throws {
        var samples = HistorySamples(seed: seed)
        var history = HistoryStore(in: directory, node: try name("a"), process: 1)
        for minute in 0..<60 { try history.write(samples.randomRow(at: time(minute: minute))) }
        let before = try clusterAggregate([name("a"): history], query(.quarter, hours: 1))
        for hour in 1..<Limits.minuteRetentionHours { try history.write(row(minute: 60 * hour)) }
        #expect(try clusterAggregate([name("a"): history], query(.minute, hours: 1)).rows.count == 60)
        try history.write(row(minute: 60 * Limits.minuteRetentionHours))
        #expect(try clusterAggregate([name("a"): history], query(.minute, hours: 1)).rows.isEmpty)
        #expect(
            try clusterAggregate([name("a"): history], query(.quarter, hours: 1)) == before && before.rows.count == 4)
    }

    @Test func storeKeepsOneWeekAndClockJumpRemovesOnlyOneHour() throws {
        var history = HistoryStore(in: directory, node: try name("a"), process: 1)
        for hour in 0..<Limits.quarterRetentionHours { try history.write(row(minute: 60 * hour)) }
        let (week, first) = (query(.hour, hours: 200), try history.inventory(for: query(.hour, hours: 1)).files)
        #expect(try clusterAggregate([name("a"): history], week).rows.count == Limits.quarterRetentionHours)
        try history.write(row(minute: 60 * 24 * 3650))
        #expect(try clusterAggregate([name("a"): history], week).rows.count == Limits.quarterRetentionHours - 1)
        #expect(try history.inventory(for: week).knownSince == time(minute: 60))
        let others = first.map {
            HistorySegmentFile(HistorySegment(at: $0.segment.start, node: $0.segment.node, process: 2), size: 9)
        }
        #expect(try history.filesToFetch(from: others).isEmpty && others.count == 1)
    }

    @Test func fullStoreDownsamplesEarlyAndThenEvicts() throws {
        let hour = 60 * Blocks.makeBlock(containing: row(minute: 0).packed).count
        var history = HistoryStore(in: directory, node: try name("a"), process: 1, capacity: (2 * hour, 3))
        for minute in 0..<120 { try history.write(row(minute: minute)) }
        #expect(try clusterAggregate([name("a"): history], query(.minute)).rows.count == 120)
        try history.write(row(minute: 120))
        #expect(try clusterAggregate([name("a"): history], query(.minute)).rows.count == 61)
        #expect(try clusterAggregate([name("a"): history], query(.hour)).rows.map(\.stats.completed) == [60, 60, 1])
        try history.write(row(minute: 180))
        #expect(try clusterAggregate([name("a"): history], query(.hour)).rows.map(\.stats.completed) == [60, 1, 1])
    }

    @Test func replicatedRowsAreCountedOnce() throws {
        let (a, b, c) = (try name("a"), try name("b"), try name("c"))
        var owner = HistoryStore(in: directory, node: a, process: 1)
        let secondary = HistoryStore(in: InMemoryHistoryDirectory(), node: b, process: 2)
        let former = HistoryStore(in: InMemoryHistoryDirectory(), node: c, process: 3)
        for minute in 0..<70 {
            try owner.write(row(minute: minute))
            if minute == 30 { try replicate(owner, to: former) }
            if minute % 20 == 9 { try replicate(owner, to: secondary) }
        }
        let wiped = HistoryStore(in: InMemoryHistoryDirectory(), node: a, process: 4)
        func completed(_ nodes: [NodeName: HistoryStore]) throws -> UInt64? {
            try clusterAggregate(nodes, query(.minute)).totals["a"]?.stats.completed
        }
        #expect(try completed([a: owner, b: secondary, c: former]) == 70)
        #expect(try completed([a: wiped, b: secondary, c: former]) == 70)
        #expect(try completed([c: former]) == 31)
        try replicate(secondary, to: wiped)
        #expect(try completed([a: wiped, c: former]) == 70)
    }

    @Test func waitingCountIsAveragedOverTimeAndSummedOverNodes() {
        var sums = HistoryAggregate()
        for (minute, waiting) in [(0, 10), (0, 20), (1, 30), (2, 0)] as [(Int, UInt64)] {
            var row = HistoryRow(at: time(minute: minute))
            row.markWaitingTasksSampled()
            row.updateStats(for: .init(taskType: "", queue: "q")) { $0.waitingMinutes = waiting }
            sums.add([row, self.row(minute: 20)], for: query(.quarter))
        }
        #expect(sums.rows.map(\.waiting) == [20, nil] && Array(sums.totals.keys) == ["a"])
    }

    @Test(arguments: [0, 1]) func subjectsOverLimitAreCountedAsOther(excess: Int) throws {
        var row = HistoryRow(at: HistorySamples.start)
        var sums = HistoryAggregate()
        for number in 0..<Limits.historySubjects + excess {
            row.updateStats(for: .init(taskType: "t\(number)", queue: "q")) { $0.accepted += 1 }
        }
        for number in 0..<Limits.historyTotals + excess {
            var one = HistoryRow(at: HistorySamples.start)
            one.updateStats(for: .init(taskType: "t\(number)", queue: "q")) { $0.accepted += 1 }
            sums.add([one], for: query(.hour))
        }
        #expect(try HistoryRow(packed: row.packed).stats[.other]?.accepted == (excess == 0 ? nil : 1))
        #expect(try HistoryAggregate(packed: sums.packed).totals["(other)"]?.stats.accepted == (excess == 0 ? nil : 1))
    }

    @Test func frequentErrorIsKeptAfterManyRareErrors() throws {
        var errors = HistoryErrorCounts()
        func add(_ group: Int) {
            errors.add(HistoryErrorCount(group: UInt32(group), subject: subject, cause: "", at: HistorySamples.start))
        }
        for group in 0..<Limits.countedErrors { add(group) }
        #expect(errors.all.count == Limits.countedErrors)
        for _ in 0..<3 { add(5000) }
        let decoded = try HistoryErrorCounts(packed: errors.packed).all
        #expect(errors.all.count < Limits.countedErrors && decoded.count == Limits.historyErrors)
        #expect(decoded.first?.group == 5000 && decoded.first?.count == 3)
    }

    @Test func deployIsAnnotatedOnceAndKeptWhileVersionRuns() {
        func deploy(_ version: String, minute: Int, _ types: [String] = []) -> HistoryAnnotation {
            HistoryAnnotation(.deploy, key: version, text: version, at: time(minute: minute), taskTypes: types)
        }
        var annotations = HistoryAnnotations([deploy("old", minute: 5, ["b"]), deploy("old", minute: 2, ["a"])])
        annotations.add((1..<Limits.historyAnnotations).map { deploy("v\($0)", minute: 60 + $0) })
        #expect(annotations.all.count == Limits.historyAnnotations)
        annotations.add([deploy("old", minute: 1000), deploy("new", minute: 1000)])
        #expect(annotations.all.count == Limits.historyAnnotations && annotations.all[1].key == "v2")
        #expect(annotations.all[0].at == time(minute: 2) && annotations.all[0].taskTypes == ["a", "b"])
        let types = (0...Limits.annotatedTypes).map { "t\($0)" }
        #expect(
            !annotations.all[0].mayAffect(taskType: "c") && types.allSatisfy(deploy("wide", minute: 0, types).mayAffect)
        )
    }
}
