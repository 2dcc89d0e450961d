import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Looking for tasks among many: searches, and dead letters by what they have in common.
@Suite struct LookingTests {
    // MARK: Searches

    private static func task(_ number: UInt64) -> TaskID { TaskID(high: number << 16, low: number) }

    /// Tasks 1 to 40 in two ledgers: runs of one, and single ones in turns.
    private static func bench(tasksPerStep: Int) -> OwnerBench {
        let bench = OwnerBench(tasksPerStep: tasksPerStep)
        bench.stepDown()
        let ledgers = [LedgerID(1), LedgerID(2)]
        var copies = ledgers.map { LedgerCopy(id: $0) }
        for number in UInt64(1)...40 {
            let index = number > 20 ? Int(number % 2) : number > 10 ? 1 : 0
            let acceptance = Acceptance(
                id: task(number), spec: TaskSpec(type: number % 10 == 0 ? "rare" : "t"), enqueuedAt: .zero, due: nil,
                expires: nil)
            _ = copies[index].append(.accepted(acceptance), in: Term(1))
        }
        _ = bench.owner.install(
            viewNumber: 2,
            roles: ledgers.map { LedgerRole(ledger: $0, term: Term(2), backups: [], isHome: $0 == ledgers[0]) },
            members: [Sample.me], removedHolderDeadline: { _ in nil }, formerHolderDeadline: { _ in nil },
            at: bench.now,
            timestamp: Sample.at, copies: { [copies] id in copies[Int(id.rawValue) - 1] }, into: &bench.effects)
        return bench
    }

    private static func find(
        _ search: TaskSearch, in bench: OwnerBench, type: String? = nil
    ) -> (search: TaskSearch, found: [UInt64]) {
        var search = search
        while !bench.owner.search(&search, select: { type == nil || $0.spec.type == type ? $0 : nil }) {}
        return (search, search.tasks.map(\.id.low))
    }

    @Test(arguments: [1, 3, 100]) func aSearchFindsTheNewestOfAllLedgers(tasksPerStep: Int) {
        let bench = Self.bench(tasksPerStep: tasksPerStep)
        #expect(bench.owner.ownedLedgers.count == 2)
        let all = Self.find(TaskSearch(before: nil, limit: 100), in: bench)
        #expect(all.found == (1...40).reversed())
        #expect(all.search.stoppedAt == nil)
        #expect(Self.find(TaskSearch(before: Self.task(30), limit: 4), in: bench).found == [29, 28, 27, 26])
        #expect(Self.find(TaskSearch(before: nil, limit: 3), in: bench, type: "rare").found == [40, 30, 20])
        let since = TaskSearch(before: nil, since: Timestamp(milliseconds: 35), limit: 100)
        #expect(Self.find(since, in: bench).found == [40, 39, 38, 37, 36, 35])
    }

    /// Each page goes on where the one before has stopped: nothing is left out, and nothing comes twice.
    @Test(arguments: [1, 2, 7, 10, 39, 40, 41]) func aBudgetEndsAPageAndNotTheSearch(budget: Int) {
        let bench = Self.bench(tasksPerStep: 4)
        var found: [UInt64] = []
        var cursor: TaskID?
        var pages = 0
        repeat {
            let page = Self.find(TaskSearch(before: cursor, limit: 100, budget: budget), in: bench, type: "rare")
            found += page.found
            cursor = page.search.stoppedAt
            pages += 1
        } while cursor != nil
        #expect(found == [40, 30, 20, 10])
        #expect(pages == (40 + budget - 1) / budget)
    }

    @Test func aFullPageIsNoStoppedSearch() {
        let page = Self.find(
            TaskSearch(before: nil, limit: 2, budget: 11), in: Self.bench(tasksPerStep: 4), type: "rare")
        #expect(page.found == [40, 30])
        #expect(page.search.stoppedAt == nil)
    }

    @Test func theFirstIDOfATimeComesBeforeAllOfIt() throws {
        var generator = TaskIDGenerator(seed: 1)
        let id = generator.next(for: LedgerID(1), microseconds: 1_800_000_000_123_456)
        #expect(TaskID(firstAt: id.createdAt) <= id)
        #expect(TaskID(firstAt: Timestamp(milliseconds: id.createdAt.milliseconds + 1)) > id)
        #expect(TaskID(firstAt: Timestamp(milliseconds: -1)) == TaskID(high: 0, low: 0))
        #expect(TaskID(firstAt: Timestamp(milliseconds: .max)) > id)
    }

    // MARK: Patterns

    @Test(arguments: [
        ("no account 17 for \"ada\"", "no account * for \"*\""), ("can't open 'x y'", "can't open '*'"),
        ("timeout after 30ms", "timeout after *"), ("took 12.5 s and 12 s", "took * s and * s"),
        ("connect to 10.0.0.1:9000 refused", "connect to * refused"), ("at 2030-01-31T08:30:00.744Z", "at *"),
        ("task 01a287ce-414a-7e04-8000-0f64548f3f63 is gone", "task * is gone"),
        ("task abcdefab-abcd-abcd-abcd-abcdefabcdef", "task *"), ("http2 at node-2", "http* at node-*"),
        ("commit 0320024 or face12, a decade", "commit * or *, a decade"), ("cus_NffrFeUfNV2Hib", "cus_*"),
        ("said \"a", "said \"a"), ("it's `l'été`", "it's `*`"), ("", ""), ("'", "'"), ("no sign", "no sign"),
    ])
    func whatDiffersIsASign(message: String, pattern: String) {
        #expect(ErrorPattern(of: message).text == pattern)
        #expect(ErrorPattern.isPattern(pattern) == pattern.contains("*"))
    }

    /// Whatever the message: a pattern can be sent as a filter, and characters stay whole.
    @Test func aPatternIsBounded() {
        for shift in 0..<4 {
            let message = String(repeating: "a", count: shift) + String(repeating: "é€😀", count: 400)
            let pattern = ErrorPattern(of: message).text
            #expect((250...Limits.errorFilterBytes).contains(pattern.utf8.count))
            #expect(message.hasPrefix(pattern))
            let late = ErrorPattern(of: String(repeating: "7 ", count: 100) + message).text
            #expect(late.utf8.count <= Limits.errorFilterBytes && !late.contains("\u{FFFD}"))
        }
    }

    // MARK: Dead letters

    /// Other tasks are not looked at.
    @Test(arguments: [1, 3, 100]) func theNewestDeadLettersAreFound(tasksPerStep: Int) throws {
        let bench = OwnerBench(slots: 1, tasksPerStep: tasksPerStep)
        let ids = try Self.fail(bench, (0..<12).map { ("e", $0 % 3 == 0 ? "rare" : "usual") })
        _ = try bench.submit(TaskOwnerTests.spec(), TaskOwnerTests.spec())
        func find(_ search: DeadLetterSearch, _ message: String? = nil) -> [TaskID] {
            var search = search
            while !bench.owner.search(&search, where: { message == nil || $0.failure?.message == message }) {}
            return search.tasks.map(\.id)
        }
        #expect(find(DeadLetterSearch(before: nil, limit: 100)) == ids.sorted(by: >))
        #expect(find(DeadLetterSearch(before: nil, limit: 2), "rare") == [ids[9], ids[6]])
        #expect(find(DeadLetterSearch(before: ids[6], limit: 100), "rare") == [ids[3], ids[0]])
        #expect(find(DeadLetterSearch(before: nil, since: Timestamp(milliseconds: .max), limit: 100)) == [])
        #expect(find(DeadLetterSearch(before: nil, limit: 0)) == [])
    }

    // MARK: Groups

    private static func fail(_ bench: OwnerBench, _ failures: [(type: String, message: String)]) throws
        -> [TaskID]
    {
        try failures.map { type, message in
            let id = try #require(try bench.submit(TaskOwnerTests.spec()).first)
            bench.owner.setFreeSlots(1)
            let start = try #require(bench.turn().starts.first)
            bench.report(start.attempt, .failed(TaskFailure(type: type, message: message, isRetryable: false)))
            bench.collect()
            bench.effects = []
            return id
        }
    }

    private static func group(_ bench: OwnerBench, where fits: (TaskRecord) -> Bool = { _ in true }) -> DeadLetterGroups
    {
        var walk = DeadLetterGroupScan()
        while !walk.isComplete { bench.owner.groupDeadLetters(&walk, where: fits) }
        return walk.groups
    }

    @Test(arguments: [1, 2, 100]) func likeErrorsFallTogether(tasksPerStep: Int) throws {
        let bench = OwnerBench(slots: 1, tasksPerStep: tasksPerStep)
        let ids = try Self.fail(
            bench, [("e", "no account 1"), ("e", "no account 22"), ("other", "no account 3"), ("e", "refused")])
        let groups = Self.group(bench)
        #expect(groups.searched == 4)
        #expect(
            groups.groups.map(\.signature) == [
                .init(error: "e", message: "no account *"), .init(error: "e", message: "refused"),
                .init(error: "other", message: "no account *"),
            ])
        let first = try #require(groups.groups.first)
        #expect(first.count == 2)
        #expect(first.sample == ids[1], "the newest")
        #expect((first.oldest, first.newest) == (Sample.at, Sample.at))
        #expect(first.queues == ["default"])
        let some = Self.group(bench) { $0.failure?.message == "refused" }
        #expect(some.searched == 4)
        #expect(some.groups.map(\.count) == [1])
    }

    /// Beyond the bound they are put together, by their type and then all, and none is left out.
    @Test func noneIsLeftOutOfTooManyGroups() throws {
        let bench = OwnerBench(slots: 1, maxQueued: 10_000)
        func word(_ number: Int) -> String {
            String(number, radix: 10).map { String(UnicodeScalar(UInt8(ascii: "g") + UInt8($0.wholeNumberValue ?? 0))) }
                .joined()
        }
        let count = Limits.deadLetterGroups + 10
        _ = try Self.fail(bench, (0..<count).map { ("e", word($0)) })
        let groups = Self.group(bench).groups
        #expect(groups.count == Limits.deadLetterGroups + 1)
        #expect(groups.first?.signature == .init(error: "e", message: nil))
        #expect(groups.first?.count == 10)
        #expect(groups.reduce(0) { $0 + $1.count } == count)
        var both = Self.group(bench)
        both.add(Self.group(bench))
        #expect(both.groups.count == groups.count, "of two nodes")
        #expect(both.searched == 2 * count)
    }
}
