import ApusPrimitives
import Testing

@testable import ApusHistory

@Suite struct ArchiveTests {
    private let directory = InMemoryHistoryDirectory()

    private func batch(_ tasks: some Sequence<ArchiveEntry>, hiding hidden: [HiddenRuns.Entry] = []) -> ArchiveBatch {
        var batch = ArchiveBatch()
        for task in tasks { batch.add(task) }
        batch.hidden = HiddenRuns(hidden)
        return batch
    }

    /// Returns the entries of all pages, merged across nodes in the same way as a cluster-wide search.
    private func searchAllPages(_ first: ArchiveQuery, in directories: [InMemoryHistoryDirectory], budget: Int = .max)
        throws -> [ArchiveEntry]
    {
        var (query, found) = (first, [ArchiveEntry]())
        while true {
            let pages = try directories.map { try ArchiveSearch(in: $0, budget: budget).readPage(matching: query) }
            let page = ArchivePage(merging: pages, limit: query.limit)
            found += page.tasks
            guard let next = page.next else { return found }
            try #require(query.before.map { next < $0 } ?? true)
            query.before = ArchiveEntry.Key(next.description)
        }
    }

    /// Each task is archived on two of three nodes, only roughly in order of finish time, and the writers restart
    /// periodically.
    @Test(arguments: 0..<6 as Range<UInt64>) func pagesListEachMatchingTaskOnceInOrder(seed: UInt64) throws {
        var samples = HistorySamples(seed: seed)
        let directories = [directory, InMemoryHistoryDirectory(), InMemoryHistoryDirectory()]
        var writers = directories.map { ArchiveWriter(in: $0, capacity: 32_000) }
        var tasks: [ArchiveEntry] = []
        for number in 0..<150 {
            var task = samples.randomEntry()
            task.key.finishedAt = HistorySamples.start + .milliseconds(number / 2 + samples.randomInt(below: 8))
            tasks.append(task)
            let skippedNode = samples.randomInt(below: 3)
            for node in 0..<3 where node != skippedNode { try writers[node].write(batch([task])) }
            if number % 40 == 0 { writers[skippedNode] = ArchiveWriter(in: directories[skippedNode], capacity: 32_000) }
        }
        tasks.sort { $0.key > $1.key }
        func expectSearchResults(_ configure: (inout ArchiveQuery) -> Void, _ matches: (ArchiveEntry) -> Bool) throws {
            var query = ArchiveQuery(limit: 10 + samples.randomInt(below: 30))
            configure(&query)
            let found = try searchAllPages(query, in: directories, budget: seed % 2 == 0 ? 1 : .max)
            let expected = tasks.filter(matches)
            #expect(found == expected && !expected.isEmpty)
        }
        func searchableFields(_ task: ArchiveEntry) -> [String] {
            [task.taskType, task.queue, task.worker, task.cause, task.orderingKey] + task.metadata.map(\.value)
        }
        let (one, step) = (tasks[70], try #require(tasks.first { $0.workflow != nil }))
        try expectSearchResults({ _ in }, { _ in true })
        try expectSearchResults({ $0.text = "der-47" }, { searchableFields($0).contains("ORDER-4711") })
        try expectSearchResults({ $0.text = "GRÖß" }, { searchableFields($0).contains { $0.contains("röße") } })
        try expectSearchResults({ $0.text = String(one.key.id.description.prefix(11)).uppercased() }, { $0 == one })
        let shortID = String(one.key.id.description.suffix(8))
        try expectSearchResults(
            { $0.text = shortID }, { [$0.key.id, $0.workflow].contains { $0?.description.hasSuffix(shortID) == true } })
        try expectSearchResults({ $0.text = step.workflow?.description }, { $0 == step })
        try expectSearchResults({ ($0.statuses, $0.queue) = (3 << 4, "Mail") }, { $0.status < 6 && $0.queue == "Mail" })
        try expectSearchResults({ $0.taskType = "a" }, { $0.taskType == "a" })
        try expectSearchResults({ $0.labels = [.init(key: "k0", value: "a")] }, { $0.metadata.first?.value == "a" })
    }

    @Test func retryHidesEarlierRunAndPurgeHidesAllRuns() throws {
        var samples = HistorySamples(seed: 1)
        let (retried, purged) = (samples.randomEntry(), samples.randomEntry())
        var again = retried
        (again.run, again.key.finishedAt) = (2, retried.key.finishedAt + .seconds(1))
        var writer = ArchiveWriter(in: directory, capacity: 1 << 20)
        try writer.write(batch([retried, purged], hiding: [.init(retried.key.id, upTo: 1), .init(purged.key.id)]))
        #expect(try searchAllPages(ArchiveQuery(), in: [directory]).isEmpty)
        try writer.write(batch([again]))
        #expect(try searchAllPages(ArchiveQuery(), in: [directory]) == [again])
        let candidates = HiddenRuns([.init(again.key.id, upTo: 2), .init(purged.key.id, upTo: 1)])
        #expect(try ArchiveSearch(in: directory).hiddenRuns(among: candidates).entries.map(\.id) == [purged.key.id])
    }

    @Test func evictionRemovesOldestEntriesAndNeverRevealsHiddenOnes() throws {
        var samples = HistorySamples(seed: 2)
        var writer = ArchiveWriter(in: directory, capacity: 8000, hiddenCapacity: 400)
        var (kept, hidden) = ([ArchiveEntry](), Set<TaskID>())
        for number in 0..<400 {
            var task = samples.randomEntry()
            task.key.finishedAt = HistorySamples.start + .seconds(number)
            // The size limit for hidden-run records is reached only in the second half of the test.
            let newlyHidden = number % (number < 200 ? 20 : 2) == 1 ? [kept.removeLast().key.id] : []
            hidden.formUnion(newlyHidden)
            kept.append(task)
            try writer.write(batch([task], hiding: newlyHidden.map { .init($0) }))
            let sizes = directory.fileSizes()
            #expect(sizes.values.reduce(0, +) <= 8000)
            #expect(sizes.filter { $0.key.hasSuffix("hidden") }.values.reduce(0, +) <= 400)
            guard number % 50 == 49 else { continue }
            let found = try searchAllPages(ArchiveQuery(limit: 200), in: [directory])
            #expect(found.count > 5 && found == kept.suffix(found.count).reversed())
        }
        writer = ArchiveWriter(in: directory, capacity: 0)
        try writer.write(batch(kept))
        #expect(directory.fileSizes().isEmpty)
    }

    @Test func segmentFileCountIsBoundedAcrossRestarts() throws {
        for number in 1...Limits.smallSegments { directory.append([0], toFile: "\(number).5.5.ended") }
        var writer = ArchiveWriter(in: directory, capacity: 1 << 20)
        try writer.write(ArchiveBatch())
        #expect(directory.fileSizes().count == Limits.smallSegments - 1 && directory.fileSizes()["1.5.5.ended"] == nil)
    }

    @Test func pageOfLargeEntriesStopsAtByteLimit() throws {
        var samples = HistorySamples(seed: 3)
        let label = ArchiveEntry.Label(key: "k", value: String(repeating: "x", count: Limits.packedTextBytes))
        var tasks = (0..<140).map { _ in samples.randomEntry() }
        for index in tasks.indices { tasks[index].metadata = Array(repeating: label, count: Limits.metadataEntries) }
        var writer = ArchiveWriter(in: directory, capacity: 1 << 30)
        try writer.write(batch(tasks))
        let page = try ArchiveSearch(in: directory).readPage(matching: ArchiveQuery(limit: 1000))
        #expect(page.tasks.count < 140 && page.tasks.reduce(0) { $0 + $1.packed.count } <= Limits.archivePageBytes)
        #expect(page.next == page.tasks.last?.key && page.knownSince == tasks.map(\.key.finishedAt).min())
    }
}
