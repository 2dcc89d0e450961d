public import ApusPrimitives

/// Stores a node's metrics history: its own hourly segments, replicas of other nodes' segments, and the annotations.
/// All methods block.
///
/// | Segments | Retention |
/// | --- | --- |
/// | the newest `Limits.minuteRetentionHours` hours | one row per minute |
/// | older hours | downsampled to one row per 15 minutes |
/// | older than `Limits.quarterRetentionHours` hours | removed |
///
/// Only hours that have a segment count toward these limits, so a forward jump of the clock removes nothing. If the
/// store exceeds its capacity, the oldest segments are downsampled early, and then removed.
public struct HistoryStore: Sendable {
    private let directory: any HistoryDirectory
    private let node: NodeName
    private let process: UInt64
    private let capacity: (bytes: Int, files: Int)
    /// The latest hour for which this node has removed old segments, or -1 if it has removed none. Segments of this
    /// hour or earlier are not fetched from other nodes again.
    private var removedHour = -1
    private static let annotationsFile = "marks"

    public init(
        in directory: any HistoryDirectory, node: NodeName, process: UInt64,
        capacity: (bytes: Int, files: Int) = (Limits.historyBytes, Limits.historyFiles)
    ) {
        self.directory = directory
        self.node = node
        self.process = process
        self.capacity = capacity
    }

    /// Returns the segment files in ascending order. A process that was killed while downsampling leaves both forms of
    /// a segment, and the per-minute file then comes first.
    private func listFiles() throws -> [HistorySegmentFile] {
        try directory.fileSizes().compactMap { HistorySegmentFile(name: $0.key, size: $0.value) }
            .indexSorted { ($0.segment, $0.isDownsampled ? 1 : 0) < ($1.segment, $1.isDownsampled ? 1 : 0) }
    }

    private func isWrittenByThisProcess(_ segment: HistorySegment) -> Bool {
        segment.node == node && segment.process == process
    }

    // MARK: Writing

    public mutating func write(_ row: HistoryRow) throws {
        let file = HistorySegmentFile(HistorySegment(at: row.at, node: node, process: process))
        try directory.append(Blocks.makeBlock(containing: row.packed), toFile: file.name)
        try enforceRetention()
    }

    public func addAnnotations(_ new: [HistoryAnnotation]) throws {
        let known = try readAnnotations()
        var merged = known
        merged.add(new)
        if merged != known {
            try directory.replaceFile(named: Self.annotationsFile, with: Blocks.makeBlock(containing: merged.packed))
        }
    }

    private mutating func enforceRetention() throws {
        var files = try listFiles()
        let hours = Set(files.map(\.segment.hour)).indexSorted(by: >)
        let firstOfMinutes = hours.prefix(Limits.minuteRetentionHours).last ?? 0
        let firstKept = hours.prefix(Limits.quarterRetentionHours).last ?? 0
        var bytes = files.reduce(0) { $0 + $1.size }
        for (index, file) in files.enumerated() where !file.isDownsampled && file.segment.hour != hours.first {
            guard file.segment.hour < firstOfMinutes || bytes > capacity.bytes else { break }
            files[index] = try downsample(file)
            bytes += files[index].size - file.size
        }
        for (index, file) in files.enumerated() {
            guard file.segment.hour < firstKept || bytes > capacity.bytes || files.count - index > capacity.files else {
                break
            }
            try directory.removeFile(named: file.name)
            bytes -= file.size
            removedHour = max(removedHour, file.segment.hour)
        }
    }

    private func downsample(_ file: HistorySegmentFile) throws -> HistorySegmentFile {
        var quarters: [Timestamp: HistoryRow] = [:]
        for row in try readRows(of: file) ?? [] {
            let at = HistoryResolution.quarter.start(of: row.at)
            quarters[at, default: HistoryRow(at: at)].add(row)
        }
        let bytes = quarters.indexSorted { $0.key < $1.key }.flatMap { Blocks.makeBlock(containing: $0.value.packed) }
        let downsampled = HistorySegmentFile(file.segment, isDownsampled: true, size: bytes.count)
        try directory.replaceFile(named: downsampled.name, with: bytes)
        try directory.removeFile(named: file.name)
        return downsampled
    }

    // MARK: Replication

    /// Compares another node's files (`offered`) with the local ones, and returns the files that are missing or
    /// incomplete here. The `size` of each returned file is the number of bytes already stored locally, which is the
    /// offset at which to continue fetching.
    public func filesToFetch(from offered: [HistorySegmentFile]) throws -> [HistorySegmentFile] {
        let local = Dictionary(try listFiles().map { ($0.segment, $0) }) { first, _ in first }
        return offered.compactMap { file in
            guard !isWrittenByThisProcess(file.segment), file.segment.hour > removedHour, file.size > 0 else {
                return nil
            }
            guard let known = local[file.segment] else {
                return HistorySegmentFile(file.segment, isDownsampled: file.isDownsampled)
            }
            return !known.isDownsampled && !file.isDownsampled && known.size < file.size ? known : nil
        }
    }

    /// Reads up to `Limits.historyChunkBytes` of a segment file, starting at the offset `file.size`.
    public func readChunk(following file: HistorySegmentFile) throws -> HistorySegmentChunk {
        HistorySegmentChunk(
            try directory.readFile(named: file.name, from: file.size, count: Limits.historyChunkBytes) ?? [])
    }

    /// Appends a fetched chunk to the local replica of a segment. Returns false, without writing, if the chunk is empty
    /// or the replica has changed since the fetch.
    public func appendChunkIfUnchanged(_ chunk: HistorySegmentChunk, to file: HistorySegmentFile) throws -> Bool {
        let sizes = try directory.fileSizes()
        let other = HistorySegmentFile(file.segment, isDownsampled: !file.isDownsampled)
        guard sizes[file.name] ?? 0 == file.size, sizes[other.name] == nil, !chunk.bytes.isEmpty else { return false }
        try directory.append(chunk.bytes, toFile: file.name)
        return true
    }

    // MARK: Reading

    private func readAnnotations() throws -> HistoryAnnotations {
        let bytes = try directory.readFile(named: Self.annotationsFile, from: 0, count: capacity.bytes) ?? []
        // Dropped: the decoding error, because corrupt annotations are restored from other nodes.
        return Blocks.validBodyRanges(in: bytes).first.flatMap { try? HistoryAnnotations(packed: Array(bytes[$0])) }
            ?? HistoryAnnotations()
    }

    /// Reads the rows of a segment file. Returns nil if the file does not exist.
    private func readRows(of file: HistorySegmentFile, only isWanted: (HistoryRow.Subject) -> Bool = { _ in true })
        throws -> [HistoryRow]?
    {
        guard let bytes = try directory.readFile(named: file.name, from: 0, count: Limits.historyBytes) else {
            return nil
        }
        return Blocks.validBodyRanges(in: bytes).compactMap { body in
            var reader = ByteReader(bytes[body])
            return try? HistoryRow(from: &reader, only: isWanted)  // Dropped: a decoding error only leaves a gap.
        }
    }

    public func inventory(for query: HistoryQuery) throws -> HistoryInventory {
        let files = try listFiles()
        let oldest = files.prefix { $0.segment.hour == files.first?.segment.hour }
        let begins = try oldest.compactMap { try readRows(of: $0) { _ in false }?.first?.at }
        return HistoryInventory(
            process: process, files: Array(files.filter { query.covers($0.segment) }.suffix(capacity.files)),
            annotations: try readAnnotations(), knownSince: begins.min() ?? files.first?.segment.start)
    }

    /// Aggregates the requested segments and the segments of this process.
    ///
    /// - Parameter currentRow: The row for the current minute, which this process has not written yet.
    public func aggregate(for request: HistoryAggregateRequest, currentRow: HistoryRow) throws -> HistoryAggregate {
        let query = request.query
        let current = HistorySegment(at: currentRow.at, node: node, process: process)
        let own = try listFiles().map(\.segment).filter(isWrittenByThisProcess)
        var sums = HistoryAggregate()
        for segment in Set(request.files.map(\.segment) + own + [current]).indexSorted() where query.covers(segment) {
            var rows = try readRows(of: HistorySegmentFile(segment), only: query.covers)
            if rows == nil, query.resolution != .minute {
                rows = try self.readRows(of: HistorySegmentFile(segment, isDownsampled: true), only: query.covers)
            }
            sums.add((rows ?? []) + (segment == current ? [currentRow] : []), for: query)
        }
        return sums
    }
}

extension Limits {
    /// The number of hours kept at one-minute resolution: one day, plus the partial hour at each end.
    public static let minuteRetentionHours = 26
    /// The number of hours kept in total: one week, plus the partial hour at each end.
    public static let quarterRetentionHours = 170
    /// The maximum size of a node's history segments, including its replicas of other nodes' segments.
    public static let historyBytes = 64 << 20
    public static let historyFiles = 8192
    /// The maximum size of a segment chunk in one message.
    public static let historyChunkBytes = 512 << 10
}
