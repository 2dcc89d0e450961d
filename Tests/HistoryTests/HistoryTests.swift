import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct HistoryTests {
    private let folder = MemoryFolder()
    private let subject = PastRow.Subject(taskType: "a", queue: "q")

    private func time(minute: Int) -> Timestamp { Samples.start + .seconds(60 * minute) }

    private func row(minute: Int, completed: UInt64 = 1) -> PastRow {
        var row = PastRow(at: time(minute: minute))
        row.change(subject) { $0.completed = completed }
        return row
    }

    private func query(_ step: PastStep, hours: Int = 24) -> PastQuery {
        PastQuery(from: Samples.start, until: time(minute: 60 * hours), step: step, by: .taskType)
    }

    /// As a cluster answers.
    private func sums(_ nodes: [NodeName: History], _ query: PastQuery) throws -> PastSums {
        var sums = PastSums()
        for (name, files) in Inventory.shares(of: try nodes.mapValues { try $0.inventory(for: query) }) {
            let history = try #require(nodes[name])
            sums.add(try history.sums(of: PastShare(query, files: files), running: PastRow(at: .last)))
        }
        return sums
    }

    private func copy(_ source: History, to target: History) throws {
        for file in try target.lacking(of: try source.inventory(for: query(.hour, hours: 500)).files) {
            let part = try source.part(after: file)
            #expect(try target.keep(part, after: file))
            #expect(try !target.keep(part, after: file))
        }
    }

    @Test(arguments: 0..<5 as Range<UInt64>) func foldingKeepsTheSumsOfQuarters(seed: UInt64) throws {
        var samples = Samples(seed: seed)
        var history = History(in: folder, node: try name("a"), process: 1)
        for minute in 0..<60 { try history.write(samples.row(at: time(minute: minute))) }
        let before = try sums([name("a"): history], query(.quarter, hours: 1))
        for hour in 1..<Limits.hoursOfMinutes { try history.write(row(minute: 60 * hour)) }
        #expect(try sums([name("a"): history], query(.minute, hours: 1)).rows.count == 60)
        try history.write(row(minute: 60 * Limits.hoursOfMinutes))
        #expect(try sums([name("a"): history], query(.minute, hours: 1)).rows.isEmpty)
        #expect(try sums([name("a"): history], query(.quarter, hours: 1)) == before && before.rows.count == 4)
    }

    @Test func aWeekIsKeptAndAClockThatJumpsRemovesOneHour() throws {
        var history = History(in: folder, node: try name("a"), process: 1)
        for hour in 0..<Limits.hoursOfQuarters { try history.write(row(minute: 60 * hour)) }
        let (week, first) = (query(.hour, hours: 200), try history.inventory(for: query(.hour, hours: 1)).files)
        #expect(try sums([name("a"): history], week).rows.count == Limits.hoursOfQuarters)
        try history.write(row(minute: 60 * 24 * 3650))
        #expect(try sums([name("a"): history], week).rows.count == Limits.hoursOfQuarters - 1)
        #expect(try history.inventory(for: week).knownSince == time(minute: 60))
        let others = first.map { SheetFile(Sheet(at: $0.sheet.begin, node: $0.sheet.node, process: 2), size: 9) }
        #expect(try history.lacking(of: others).isEmpty && others.count == 1)
    }

    @Test func beyondItsRoomItFoldsEarlyAndThenRemoves() throws {
        let hour = 60 * Blocks.block(of: row(minute: 0).packed).count
        var history = History(in: folder, node: try name("a"), process: 1, room: (2 * hour, 3))
        for minute in 0..<120 { try history.write(row(minute: minute)) }
        #expect(try sums([name("a"): history], query(.minute)).rows.count == 120)
        try history.write(row(minute: 120))
        #expect(try sums([name("a"): history], query(.minute)).rows.count == 61)
        #expect(try sums([name("a"): history], query(.hour)).rows.map(\.figures.completed) == [60, 60, 1])
        try history.write(row(minute: 180))
        #expect(try sums([name("a"): history], query(.hour)).rows.map(\.figures.completed) == [60, 1, 1])
    }

    @Test func copiesCountOnceWhoeverAnswers() throws {
        let (a, b, c) = (try name("a"), try name("b"), try name("c"))
        var owner = History(in: folder, node: a, process: 1)
        let backup = History(in: MemoryFolder(), node: b, process: 2)
        let former = History(in: MemoryFolder(), node: c, process: 3)
        for minute in 0..<70 {
            try owner.write(row(minute: minute))
            if minute == 30 { try copy(owner, to: former) }
            if minute % 20 == 9 { try copy(owner, to: backup) }
        }
        let wiped = History(in: MemoryFolder(), node: a, process: 4)
        func completed(_ nodes: [NodeName: History]) throws -> UInt64? {
            try sums(nodes, query(.minute)).totals["a"]?.figures.completed
        }
        #expect(try completed([a: owner, b: backup, c: former]) == 70)
        #expect(try completed([a: wiped, b: backup, c: former]) == 70)
        #expect(try completed([c: former]) == 31)
        try copy(backup, to: wiped)
        #expect(try completed([a: wiped, c: former]) == 70)
    }

    @Test func waitingIsAMeanOverTimeAndASumOverNodes() {
        var sums = PastSums()
        for (minute, waiting) in [(0, 10), (0, 20), (1, 30), (2, 0)] as [(Int, UInt64)] {
            var row = PastRow(at: time(minute: minute))
            row.markSampled()
            row.change(.init(taskType: "", queue: "q")) { $0.waitingMinutes = waiting }
            sums.add([row, self.row(minute: 20)], for: query(.quarter))
        }
        #expect(sums.rows.map(\.waiting) == [20, nil] && Array(sums.totals.keys) == ["a"])
    }

    @Test(arguments: [0, 1]) func whatIsBeyondABoundIsCountedTogether(excess: Int) throws {
        var row = PastRow(at: Samples.start)
        var sums = PastSums()
        for number in 0..<Limits.pastSubjects + excess {
            row.change(.init(taskType: "t\(number)", queue: "q")) { $0.accepted += 1 }
        }
        for number in 0..<Limits.pastTotals + excess {
            var one = PastRow(at: Samples.start)
            one.change(.init(taskType: "t\(number)", queue: "q")) { $0.accepted += 1 }
            sums.add([one], for: query(.hour))
        }
        #expect(try PastRow(packed: row.packed).figures[.other]?.accepted == (excess == 0 ? nil : 1))
        #expect(try PastSums(packed: sums.packed).totals["(other)"]?.figures.accepted == (excess == 0 ? nil : 1))
    }

    @Test func aFrequentErrorIsKeptThoughItComesAfterManyRareOnes() throws {
        var errors = PastErrors()
        func add(_ group: Int) {
            errors.add(PastError(group: UInt32(group), subject: subject, cause: "", at: Samples.start))
        }
        for group in 0..<Limits.countedErrors { add(group) }
        #expect(errors.all.count == Limits.countedErrors)
        for _ in 0..<3 { add(5000) }
        let told = try PastErrors(packed: errors.packed).all
        #expect(errors.all.count < Limits.countedErrors && told.count == Limits.pastErrors)
        #expect(told.first?.group == 5000 && told.first?.count == 3)
    }

    @Test func aVersionIsNewOnceAndIsKeptWhileItRuns() {
        func deploy(_ version: String, minute: Int, _ types: [String] = []) -> PastMark {
            PastMark(.deploy, key: version, text: version, at: time(minute: minute), taskTypes: types)
        }
        var marks = PastMarks([deploy("old", minute: 5, ["b"]), deploy("old", minute: 2, ["a"])])
        marks.add((1..<Limits.pastMarks).map { deploy("v\($0)", minute: 60 + $0) })
        #expect(marks.all.count == Limits.pastMarks)
        marks.add([deploy("old", minute: 1000), deploy("new", minute: 1000)])
        #expect(marks.all.count == Limits.pastMarks && marks.all[1].key == "v2")
        #expect(marks.all[0].at == time(minute: 2) && marks.all[0].taskTypes == ["a", "b"])
        let types = (0...Limits.markedTypes).map { "t\($0)" }
        #expect(!marks.all[0].concerns("c") && types.allSatisfy(deploy("wide", minute: 0, types).concerns))
    }
}
