import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct RegisterTests {
    private let folder = InMemoryHistoryDirectory()

    private func batch(_ tasks: some Sequence<ArchiveEntry>, hiding hidden: [HiddenRuns.Entry] = []) -> ArchiveBatch {
        var batch = ArchiveBatch()
        for task in tasks { batch.add(task) }
        batch.hidden = HiddenRuns(hidden)
        return batch
    }

    /// All pages, as a cluster answers.
    private func all(_ first: ArchiveQuery, in folders: [InMemoryHistoryDirectory], budget: Int = .max) throws
        -> [ArchiveEntry]
    {
        var (query, found) = (first, [ArchiveEntry]())
        while true {
            let pages = try folders.map { try ArchiveSearch(in: $0, budget: budget).readPage(query) }
            let page = ArchivePage(merging: pages, limit: query.limit)
            found += page.tasks
            guard let next = page.next else { return found }
            try #require(query.before.map { next < $0 } ?? true)
            query.before = ArchiveEntry.Key(next.description)
        }
    }

    /// Each task is at two of three nodes, only about in the order of the ends, and writers begin anew.
    @Test(arguments: 0..<6 as Range<UInt64>) func pagesHaveWhatFitsOnceAndInOrder(seed: UInt64) throws {
        var samples = Samples(seed: seed)
        let folders = [folder, InMemoryHistoryDirectory(), InMemoryHistoryDirectory()]
        var writers = folders.map { ArchiveWriter(in: $0, capacity: 32_000) }
        var tasks: [ArchiveEntry] = []
        for number in 0..<150 {
            var task = samples.task()
            task.key.finishedAt = Samples.start + .milliseconds(number / 2 + samples.number(below: 8))
            tasks.append(task)
            let left = samples.number(below: 3)
            for node in 0..<3 where node != left { try writers[node].write(batch([task])) }
            if number % 40 == 0 { writers[left] = ArchiveWriter(in: folders[left], capacity: 32_000) }
        }
        tasks.sort { $0.key > $1.key }
        func check(_ change: (inout ArchiveQuery) -> Void, _ fits: (ArchiveEntry) -> Bool) throws {
            var query = ArchiveQuery(limit: 10 + samples.number(below: 30))
            change(&query)
            let found = try all(query, in: folders, budget: seed % 2 == 0 ? 1 : .max)
            let fitting = tasks.filter(fits)
            #expect(found == fitting && !fitting.isEmpty)
        }
        func texts(_ task: ArchiveEntry) -> [String] {
            [task.taskType, task.queue, task.worker, task.cause, task.orderingKey] + task.metadata.map(\.value)
        }
        let (one, step) = (tasks[70], try #require(tasks.first { $0.workflow != nil }))
        try check({ _ in }, { _ in true })
        try check({ $0.text = "der-47" }, { texts($0).contains("ORDER-4711") })
        try check({ $0.text = "GRÖß" }, { texts($0).contains { $0.contains("röße") } })
        try check({ $0.text = String(one.key.id.description.prefix(11)).uppercased() }, { $0 == one })
        let shortID = String(one.key.id.description.suffix(8))
        try check(
            { $0.text = shortID }, { [$0.key.id, $0.workflow].contains { $0?.description.hasSuffix(shortID) == true } })
        try check({ $0.text = step.workflow?.description }, { $0 == step })
        try check({ ($0.statuses, $0.queue) = (3 << 4, "Mail") }, { $0.status < 6 && $0.queue == "Mail" })
        try check({ $0.taskType = "a" }, { $0.taskType == "a" })
        try check({ $0.labels = [.init(key: "k0", value: "a")] }, { $0.metadata.first?.value == "a" })
    }

    @Test func aRetryHidesItsRunAndAPurgeAll() throws {
        var samples = Samples(seed: 1)
        let (retried, purged) = (samples.task(), samples.task())
        var again = retried
        (again.run, again.key.finishedAt) = (2, retried.key.finishedAt + .seconds(1))
        var writer = ArchiveWriter(in: folder, capacity: 1 << 20)
        try writer.write(batch([retried, purged], hiding: [.init(retried.key.id, upTo: 1), .init(purged.key.id)]))
        #expect(try all(ArchiveQuery(), in: [folder]).isEmpty)
        try writer.write(batch([again]))
        #expect(try all(ArchiveQuery(), in: [folder]) == [again])
        let polled = HiddenRuns([.init(again.key.id, upTo: 2), .init(purged.key.id, upTo: 1)])
        #expect(try ArchiveSearch(in: folder).hiddenRuns(among: polled).entries.map(\.id) == [purged.key.id])
    }

    @Test func theOldestLinesGoAndNoHiddenOneComesBack() throws {
        var samples = Samples(seed: 2)
        var writer = ArchiveWriter(in: folder, capacity: 8000, hiddenCapacity: 400)
        var (kept, hidden) = ([ArchiveEntry](), Set<TaskID>())
        for number in 0..<400 {
            var task = samples.task()
            task.key.finishedAt = Samples.start + .seconds(number)
            // The room of what hides is met only in the second half.
            let gone = number % (number < 200 ? 20 : 2) == 1 ? [kept.removeLast().key.id] : []
            hidden.formUnion(gone)
            kept.append(task)
            try writer.write(batch([task], hiding: gone.map { .init($0) }))
            let sizes = folder.fileSizes()
            #expect(sizes.values.reduce(0, +) <= 8000)
            #expect(sizes.filter { $0.key.hasSuffix("hidden") }.values.reduce(0, +) <= 400)
            guard number % 50 == 49 else { continue }
            let found = try all(ArchiveQuery(limit: 200), in: [folder])
            #expect(found.count > 5 && found == kept.suffix(found.count).reversed())
        }
        writer = ArchiveWriter(in: folder, capacity: 0)
        try writer.write(batch(kept))
        #expect(folder.fileSizes().isEmpty)
    }

    @Test func restartsLeaveNoMoreThanSoManyFiles() throws {
        for number in 1...Limits.smallSegments { folder.append([0], to: "\(number).5.5.ended") }
        var writer = ArchiveWriter(in: folder, capacity: 1 << 20)
        try writer.write(ArchiveBatch())
        #expect(folder.fileSizes().count == Limits.smallSegments - 1 && folder.fileSizes()["1.5.5.ended"] == nil)
    }

    @Test func aPageOfLongLinesEndsEarly() throws {
        var samples = Samples(seed: 3)
        let label = ArchiveEntry.Label(key: "k", value: String(repeating: "x", count: Limits.packedTextBytes))
        var tasks = (0..<140).map { _ in samples.task() }
        for place in tasks.indices { tasks[place].metadata = Array(repeating: label, count: Limits.metadataEntries) }
        var writer = ArchiveWriter(in: folder, capacity: 1 << 30)
        try writer.write(batch(tasks))
        let page = try ArchiveSearch(in: folder).readPage(ArchiveQuery(limit: 1000))
        #expect(page.tasks.count < 140 && page.tasks.reduce(0) { $0 + $1.packed.count } <= Limits.archivePageBytes)
        #expect(page.next == page.tasks.last?.key && page.knownSince == tasks.map(\.key.finishedAt).min())
    }
}
