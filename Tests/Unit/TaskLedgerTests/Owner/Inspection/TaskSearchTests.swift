import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests task search, dead letter search, and the grouping of dead letters by error.
@Suite struct TaskSearchTests {
    // MARK: Task search

    private static func taskID(_ number: UInt64) -> TaskID { TaskID(high: number << 16, low: number) }

    /// Returns a harness with tasks 1 to 40 in two ledgers. Tasks 1 to 20 form one block per ledger, and the others
    /// alternate.
    private static func makeHarness(tasksPerSlice: Int) -> OwnerHarness {
        let harness = OwnerHarness(tasksPerSlice: tasksPerSlice)
        harness.stepDown()
        let ledgers = [LedgerID(1), LedgerID(2)]
        var copies = ledgers.map { LedgerCopy(id: $0) }
        for number in UInt64(1)...40 {
            let index = number > 20 ? Int(number % 2) : number > 10 ? 1 : 0
            let acceptance = Acceptance(
                id: taskID(number), spec: TaskSpec(type: number % 10 == 0 ? "rare" : "t"), enqueuedAt: .zero, due: nil,
                expires: nil)
            _ = copies[index].append(.accepted(acceptance), in: Term(1))
        }
        _ = harness.owner.install(
            viewNumber: 2,
            roles: ledgers.map { LedgerRole(ledger: $0, term: Term(2), secondaries: [], isHome: $0 == ledgers[0]) },
            members: [Sample.me], removedHolderDeadline: { _ in nil }, formerHolderDeadline: { _ in nil },
            at: harness.now,
            timestamp: Sample.timestamp, takeReplica: { [copies] id in copies[Int(id.rawValue) - 1] },
            into: &harness.effects
        )
        return harness
    }

    private static func runSearch(
        _ search: TaskSearch, in harness: OwnerHarness, type: String? = nil
    ) -> (search: TaskSearch, found: [UInt64]) {
        var search = search
        while !harness.owner.inspector.advanceTaskSearch(
            &search, select: { type == nil || $0.spec.type == type ? $0 : nil })
        {}
        return (search, search.tasks.map(\.id.low))
    }

    @Test(arguments: [1, 3, 100]) func searchReturnsTheNewestTasksAcrossLedgers(tasksPerSlice: Int) {
        let harness = Self.makeHarness(tasksPerSlice: tasksPerSlice)
        #expect(harness.owner.ownedLedgers.count == 2)
        let all = Self.runSearch(TaskSearch(before: nil, limit: 100), in: harness)
        #expect(all.found == (1...40).reversed())
        #expect(all.search.stoppedAt == nil)
        #expect(Self.runSearch(TaskSearch(before: Self.taskID(30), limit: 4), in: harness).found == [29, 28, 27, 26])
        #expect(Self.runSearch(TaskSearch(before: nil, limit: 3), in: harness, type: "rare").found == [40, 30, 20])
        let since = TaskSearch(before: nil, since: Timestamp(milliseconds: 35), limit: 100)
        #expect(Self.runSearch(since, in: harness).found == [40, 39, 38, 37, 36, 35])
    }

    /// Each page resumes where the previous page stopped, without gaps or duplicates.
    @Test(arguments: [1, 2, 7, 10, 39, 40, 41]) func searchResumesOnTheNextPageWhenItsBudgetRunsOut(budget: Int) {
        let harness = Self.makeHarness(tasksPerSlice: 4)
        var found: [UInt64] = []
        var cursor: TaskID?
        var pages = 0
        repeat {
            let page = Self.runSearch(TaskSearch(before: cursor, limit: 100, budget: budget), in: harness, type: "rare")
            found += page.found
            cursor = page.search.stoppedAt
            pages += 1
        } while cursor != nil
        #expect(found == [40, 30, 20, 10])
        #expect(pages == (40 + budget - 1) / budget)
    }

    @Test func searchThatFillsItsPageIsNotMarkedAsStopped() {
        let page = Self.runSearch(
            TaskSearch(before: nil, limit: 2, budget: 11), in: Self.makeHarness(tasksPerSlice: 4), type: "rare")
        #expect(page.found == [40, 30])
        #expect(page.search.stoppedAt == nil)
    }

    @Test func firstIDAtATimestampSortsBeforeAllIDsCreatedThen() throws {
        var generator = TaskIDGenerator(seed: 1)
        let id = generator.nextID(for: LedgerID(1), microsecondsSinceEpoch: 1_800_000_000_123_456)
        #expect(TaskID(firstAt: id.createdAt) <= id)
        #expect(TaskID(firstAt: Timestamp(milliseconds: id.createdAt.milliseconds + 1)) > id)
        #expect(TaskID(firstAt: Timestamp(milliseconds: -1)) == TaskID(high: 0, low: 0))
        #expect(TaskID(firstAt: Timestamp(milliseconds: .max)) > id)
    }

    // MARK: Error patterns

    @Test(arguments: [
        ("no account 17 for \"ada\"", "no account * for \"*\""), ("can't open 'x y'", "can't open '*'"),
        ("timeout after 30ms", "timeout after *"), ("took 12.5 s and 12 s", "took * s and * s"),
        ("connect to 10.0.0.1:9000 refused", "connect to * refused"), ("at 2030-01-31T08:30:00.744Z", "at *"),
        ("task 01a287ce-414a-7e04-8000-0f64548f3f63 is gone", "task * is gone"),
        ("task abcdefab-abcd-abcd-abcd-abcdefabcdef", "task *"), ("http2 at node-2", "http* at node-*"),
        ("commit 0320024 or face12, a decade", "commit * or *, a decade"), ("cus_NffrFeUfNV2Hib", "cus_*"),
        ("said \"a", "said \"a"), ("it's `l'été`", "it's `*`"), ("", ""), ("'", "'"), ("no sign", "no sign"),
    ])
    func errorPatternReplacesVariablePartsWithWildcards(message: String, pattern: String) {
        #expect(ErrorPattern(of: message).text == pattern)
        #expect(ErrorPattern.isPattern(pattern) == pattern.contains("*"))
    }

    /// Every pattern must be short enough to use as a filter, and must not end in a partial character.
    @Test func errorPatternIsTruncatedAtACharacterBoundary() {
        for shift in 0..<4 {
            let message = String(repeating: "a", count: shift) + String(repeating: "é€😀", count: 400)
            let pattern = ErrorPattern(of: message).text
            #expect((250...Limits.errorFilterBytes).contains(pattern.utf8.count))
            #expect(message.hasPrefix(pattern))
            let late = ErrorPattern(of: String(repeating: "7 ", count: 100) + message).text
            #expect(late.utf8.count <= Limits.errorFilterBytes && !late.contains("\u{FFFD}"))
        }
    }

    // MARK: Dead letter search

    /// Tasks that are not dead letters are never returned.
    @Test(arguments: [1, 3, 100]) func deadLetterSearchReturnsTheNewestMatches(tasksPerSlice: Int) throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: tasksPerSlice)
        let ids = try Self.makeDeadLetters(harness, (0..<12).map { ("e", $0 % 3 == 0 ? "rare" : "usual") })
        _ = try harness.submit(TaskOwnerTests.makeSpec(), TaskOwnerTests.makeSpec())
        func runSearch(_ search: DeadLetterSearch, _ message: String? = nil) -> [TaskID] {
            var search = search
            while !harness.owner.inspector.advanceDeadLetterSearch(
                &search, where: { message == nil || $0.failure?.message == message })
            {}
            return search.tasks.map(\.id)
        }
        #expect(runSearch(DeadLetterSearch(before: nil, limit: 100)) == ids.sorted(by: >))
        #expect(runSearch(DeadLetterSearch(before: nil, limit: 2), "rare") == [ids[9], ids[6]])
        #expect(runSearch(DeadLetterSearch(before: ids[6], limit: 100), "rare") == [ids[3], ids[0]])
        #expect(runSearch(DeadLetterSearch(before: nil, since: Timestamp(milliseconds: .max), limit: 100)) == [])
        #expect(runSearch(DeadLetterSearch(before: nil, limit: 0)) == [])
    }

    @Test func pageOfDeadLettersSkipsTheOthersInFewSlices() throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 2)
        let ids = try Self.makeDeadLetters(harness, Array(repeating: ("e", "usual"), count: 120))
        var (search, slices) = (DeadLetterSearch(before: ids[60], limit: 2), 1)
        while !harness.owner.inspector.advanceDeadLetterSearch(&search, where: { _ in true }) { slices += 1 }
        #expect(search.tasks.map(\.id) == [ids[59], ids[58]])
        #expect((2...3).contains(slices))
    }

    // MARK: Dead letter groups

    @Test func errorScanThatIsOutOfTimeCountsTheRestAsUngrouped() throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 2)
        let ids = try Self.makeDeadLetters(harness, Array(repeating: ("e", "usual"), count: 5))
        var scan = ErrorGroupScan()
        #expect(!harness.owner.inspector.advanceErrorGroupScan(&scan) { _ in true })
        #expect(harness.owner.inspector.advanceErrorGroupScan(&scan, isOutOfTime: true) { _ in true })
        #expect(scan.groups.groups.map(\.failed) == [2] && scan.groups.groups.first?.sample == ids.last)
        #expect(scan.groups.ungrouped == 3)
    }

    private static func makeDeadLetters(_ harness: OwnerHarness, _ failures: [(type: String, message: String)]) throws
        -> [TaskID]
    {
        try failures.map { type, message in
            let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .failed(TaskFailure(type: type, message: message, isRetryable: false)))
            harness.commitPendingEntries()
            harness.effects = []
            return id
        }
    }

    private static func groupDeadLetters(_ harness: OwnerHarness, where matches: (TaskRecord) -> Bool = { _ in true })
        -> DeadLetterGroups
    {
        var scan = DeadLetterGroupScan()
        while !scan.isComplete { harness.owner.inspector.advanceDeadLetterGroupScan(&scan, where: matches) }
        return scan.groups
    }

    @Test(arguments: [1, 2, 100]) func deadLettersWithSimilarErrorsAreGrouped(tasksPerSlice: Int) throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: tasksPerSlice)
        let ids = try Self.makeDeadLetters(
            harness, [("e", "no account 1"), ("e", "no account 22"), ("other", "no account 3"), ("e", "refused")])
        let groups = Self.groupDeadLetters(harness)
        #expect(groups.searched == 4)
        #expect(
            groups.groups.map(\.signature) == [
                .init(error: "e", message: "no account *"), .init(error: "e", message: "refused"),
                .init(error: "other", message: "no account *"),
            ])
        let first = try #require(groups.groups.first)
        #expect(first.count == 2)
        #expect(first.sample == ids[1], "the newest")
        #expect((first.oldest, first.newest) == (Sample.timestamp, Sample.timestamp))
        #expect(first.queues == ["default"])
        let some = Self.groupDeadLetters(harness) { $0.failure?.message == "refused" }
        #expect(some.searched == 4)
        #expect(some.groups.map(\.count) == [1])
    }

    /// Beyond the group limit, dead letters are merged by error type and finally into one group, so all of them are
    /// counted.
    @Test func groupsBeyondTheLimitAreMergedWithoutLosingDeadLetters() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 10_000)
        func lettersOnlyName(_ number: Int) -> String {
            String(number, radix: 10).map { String(UnicodeScalar(UInt8(ascii: "g") + UInt8($0.wholeNumberValue ?? 0))) }
                .joined()
        }
        let count = Limits.deadLetterGroups + 10
        _ = try Self.makeDeadLetters(harness, (0..<count).map { ("e", lettersOnlyName($0)) })
        let groups = Self.groupDeadLetters(harness).groups
        #expect(groups.count == Limits.deadLetterGroups + 1)
        #expect(groups.first?.signature == .init(error: "e", message: nil))
        #expect(groups.first?.count == 10)
        #expect(groups.reduce(0) { $0 + $1.count } == count)
        var both = Self.groupDeadLetters(harness)
        both.add(Self.groupDeadLetters(harness))
        #expect(both.groups.count == groups.count, "from two nodes")
        #expect(both.searched == 2 * count)
    }
}
