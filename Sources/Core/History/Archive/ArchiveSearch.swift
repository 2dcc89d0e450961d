public import ApusPrimitives

/// Reads the register of one node, beside its writer. Calls block.
///
/// Lines lie only about in the order of their ends, since they come from several owners. So a search reads whole segments, the
/// newest first, until no other one can have a line of the page.
public struct ArchiveSearch: Sendable {
    private let directory: any HistoryDirectory
    private let budget: Int

    /// - Parameter budget: bytes after which a page ends, full or not.
    public init(in directory: any HistoryDirectory, budget: Int = Limits.searchedBytes) {
        self.directory = directory
        self.budget = budget
    }

    public func readPage(_ query: ArchiveQuery) throws -> ArchivePage {
        let segments = try ArchiveSegment.listSegments(in: directory)
        let hidden = try hiddenRuns(in: segments)
        let filter = ArchiveFilter(query)
        let before = query.before?.finishedAt ?? .last
        var page = ArchivePage()
        page.knownSince = segments.compactMap(\.span?.lowerBound).min()
        var read = 0
        let newestFirst = segments.filter { $0.entryBytes > 0 && $0.span?.lowerBound ?? before <= before }
            .sorted { ($0.span?.upperBound ?? .last, $0.number) > ($1.span?.upperBound ?? .last, $1.number) }
        for segment in newestFirst {
            if let end = segment.span?.upperBound {
                if let next = page.next, end < next.finishedAt { break }
                let horizon = ArchiveEntry.Key(finishedAt: end + .milliseconds(1))
                // Only where the next page begins earlier than this one.
                if read >= budget, horizon.finishedAt < before {
                    page.next = horizon
                    page.tasks.removeAll { $0.key < horizon }
                    break
                }
            }
            let file = try readEntriesFile(of: segment)
            read += file.count
            file.withUnsafeBufferPointer { bytes in
                ArchiveSegment.forEachEntry(of: file) { key, entry, start in
                    if segment.span == nil { page.knownSince = min(page.knownSince ?? .last, key.finishedAt) }
                    guard query.before.map({ key < $0 }) ?? true, page.next.map({ key >= $0 }) ?? true,
                        try filter.matchesEntry(&entry, id: key.id, in: bytes)
                    else { return }
                    var whole = Unpacker(file, in: start..<file.count)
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

    /// Those of these runs that are hidden here.
    public func hiddenRuns(among runs: HiddenRuns) throws -> HiddenRuns {
        let hidden = try hiddenRuns(in: try ArchiveSegment.listSegments(in: directory))
        return HiddenRuns(runs.entries.filter { entry in hidden[entry.id].map { entry.run <= $0 } ?? false })
    }

    /// The writer may have closed the segment since it was listed.
    private func readEntriesFile(of segment: ArchiveSegment) throws -> [UInt8] {
        if let file = try directory.read(segment.entriesFile, from: 0, count: Limits.segmentFileBytes) { return file }
        guard let closed = try ArchiveSegment.listSegments(in: directory).first(where: { $0.number == segment.number })
        else { return [] }
        return try directory.read(closed.entriesFile, from: 0, count: Limits.segmentFileBytes) ?? []
    }

    private func hiddenRuns(in segments: [ArchiveSegment]) throws -> [TaskID: UInt32] {
        var runs: [TaskID: UInt32] = [:]
        for segment in segments where segment.hiddenBytes > 0 {
            let file = try directory.read(segment.hiddenFile, from: 0, count: Limits.segmentFileBytes) ?? []
            for block in Blocks.validBodyRanges(in: file) {
                var unpacker = Unpacker(file, in: block)
                // Dropped: other nodes hide the same lines.
                for entry in (try? HiddenRuns(from: &unpacker))?.entries ?? [] {
                    runs[entry.id] = max(runs[entry.id] ?? 0, entry.run)
                }
            }
        }
        return runs
    }
}

extension Limits {
    /// Of the register, for one page at one node.
    public static let searchedBytes = 64 << 20
    /// The lines of one page of one node.
    public static let archivePageBytes = 2 << 20
}
