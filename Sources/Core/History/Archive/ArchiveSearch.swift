public import ApusPrimitives

/// Searches one node's task archive, concurrently with its writer. All methods block.
///
/// Entries come from several owners, so they are only roughly ordered by finish time. A search therefore reads whole
/// segments, newest first, until no remaining segment can contain an entry for the page.
public struct ArchiveSearch: Sendable {
    private let directory: any HistoryDirectory
    private let budget: Int

    /// Creates a search of the archive in `directory`.
    ///
    /// - Parameter budget: The number of bytes to read before a page ends, even if the page is not full.
    public init(in directory: any HistoryDirectory, budget: Int = Limits.searchedBytes) {
        self.directory = directory
        self.budget = budget
    }

    public func readPage(matching query: ArchiveQuery) throws -> ArchivePage {
        let segments = try ArchiveSegment.listSegments(in: directory)
        let hidden = try highestHiddenRunByTask(in: segments)
        let filter = ArchiveFilter(query)
        let before = query.before?.finishedAt ?? .last
        var page = ArchivePage()
        page.knownSince = segments.compactMap(\.span?.lowerBound).min()
        var read = 0
        let newestFirst = segments.filter { $0.entryBytes > 0 && $0.span?.lowerBound ?? before <= before }
            .indexSorted { ($0.span?.upperBound ?? .last, $0.number) > ($1.span?.upperBound ?? .last, $1.number) }
        for segment in newestFirst {
            if let end = segment.span?.upperBound {
                if let next = page.next, end < next.finishedAt { break }
                let horizon = ArchiveEntry.Key(finishedAt: end + .milliseconds(1))
                // End the page once the search has read `budget` bytes, but only if the cursor for the next page is
                // older than this query's cursor. Without that progress, the next request would return the same page.
                if read >= budget, horizon.finishedAt < before {
                    page.next = horizon
                    page.tasks.removeAll { $0.key < horizon }
                    break
                }
            }
            let file = try readEntriesFile(of: segment)
            read += file.count
            file.withUnsafeBufferPointer { bytes in
                ArchiveSegment.forEachEntry(inFileContents: file) { key, entry, start in
                    if segment.span == nil { page.knownSince = min(page.knownSince ?? .last, key.finishedAt) }
                    guard query.before.map({ key < $0 }) ?? true, page.next.map({ key >= $0 }) ?? true,
                        try filter.matchesEntry(&entry, id: key.id, in: bytes)
                    else { return }
                    var whole = ByteReader(file[start..<file.count])
                    let task = try ArchiveEntry(from: &whole)
                    if let run = hidden[key.id], task.run <= run { return }
                    page.tasks.append(task)
                    if page.tasks.count > 2 * query.limit { page.sortAndTruncate(to: query.limit) }
                }
            }
            page.sortAndTruncate(to: query.limit)
        }
        var bytes = 0
        let fitting = page.tasks.prefix { task in
            bytes += task.packed.count
            return bytes <= Limits.archivePageBytes
        }
        page.sortAndTruncate(to: fitting.count)
        return page
    }

    /// Returns the entries of `runs` that this node's archive also marks as hidden. A task's run is hidden (has a
    /// tombstone) after the task was retried or purged.
    public func hiddenRuns(among runs: HiddenRuns) throws -> HiddenRuns {
        let hidden = try highestHiddenRunByTask(in: try ArchiveSegment.listSegments(in: directory))
        return HiddenRuns(runs.entries.filter { entry in hidden[entry.id].map { entry.run <= $0 } ?? false })
    }

    /// Reads a segment's entries file. Retries under the new file name if the writer closed the segment after it was
    /// listed.
    private func readEntriesFile(of segment: ArchiveSegment) throws -> [UInt8] {
        if let file = try directory.readFile(named: segment.entriesFile, from: 0, count: Limits.segmentFileBytes) {
            return file
        }
        guard let closed = try ArchiveSegment.listSegments(in: directory).first(where: { $0.number == segment.number })
        else { return [] }
        return try directory.readFile(named: closed.entriesFile, from: 0, count: Limits.segmentFileBytes) ?? []
    }

    private func highestHiddenRunByTask(in segments: [ArchiveSegment]) throws -> [TaskID: UInt32] {
        var runs: [TaskID: UInt32] = [:]
        for segment in segments where segment.hiddenBytes > 0 {
            let file = try directory.readFile(named: segment.hiddenFile, from: 0, count: Limits.segmentFileBytes) ?? []
            for block in Blocks.validBodyRanges(in: file) {
                var reader = ByteReader(file[block])
                // Dropped: the error for an undecodable block of tombstones, because other nodes hold the same tombstones.
                for entry in (try? HiddenRuns(from: &reader))?.entries ?? [] {
                    runs[entry.id] = max(runs[entry.id] ?? 0, entry.run)
                }
            }
        }
        return runs
    }
}

extension Limits {
    /// The number of archive bytes that one node reads for one page before it stops searching.
    public static let searchedBytes = 64 << 20
    /// The maximum size of the entries in one node's page.
    public static let archivePageBytes = 2 << 20
}
