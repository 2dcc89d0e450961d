public import ApusPrimitives

/// Archive entries and tombstones that are waiting to be written.
public struct ArchiveBatch: Sendable {
    fileprivate var entries = ByteWriter()
    fileprivate var span: ClosedRange<Timestamp>?
    public var hidden = HiddenRuns()

    public init() {}

    public var isEmpty: Bool { span == nil && hidden.entries.isEmpty }
    /// The approximate size of the batch, in bytes.
    public var cost: Int { entries.bytes.count + 20 * hidden.entries.count }

    public mutating func add(_ task: ArchiveEntry) {
        if span == nil { entries = ByteWriter(reserving: 256) }
        task.pack(into: &entries)
        let time = max(Timestamp(milliseconds: 0), min(task.key.finishedAt, .last))
        span = (time...time).union(span)
    }

    public mutating func add(_ other: ArchiveBatch) {
        entries.writeRaw(other.entries.bytes)
        span = other.span?.union(span) ?? span
        hidden.entries += other.hidden.entries
    }
}

/// Appends to the task archive, and removes the oldest segments when the archive exceeds its capacity. All methods
/// block.
public struct ArchiveWriter: Sendable {
    private let directory: any HistoryDirectory
    private let capacity: Int
    private let hiddenCapacity: Int
    /// The archive's segments, of which the last is being written. Empty before the directory is first read, and after
    /// a failed write.
    private var segments: [ArchiveSegment] = []
    /// The range of the finish times in the segment that is being written. Nil if that segment has no entries yet.
    private var span: ClosedRange<Timestamp>?

    /// Creates a writer for the archive in `directory`.
    ///
    /// - Parameter capacity: The archive's maximum size in bytes. 0 disables the archive.
    public init(in directory: any HistoryDirectory, capacity: Int, hiddenCapacity: Int = Limits.hiddenBytes) {
        self.directory = directory
        self.capacity = capacity
        self.hiddenCapacity = hiddenCapacity
    }

    /// Writes a batch, and enforces the capacity. An empty batch only enforces the capacity.
    public mutating func write(_ batch: ArchiveBatch) throws {
        do {
            if segments.isEmpty { try recoverSegments() }
            if capacity > 0 { try append(batch) }
            try evictOldSegments()
        } catch {
            // The write may have been partial, so the next call reads the directory again.
            segments = []
            throw error
        }
    }

    /// Closes the segments that the previous process left open, then starts a new segment.
    private mutating func recoverSegments() throws {
        segments = try ArchiveSegment.listSegments(in: directory)
        for (index, segment) in segments.enumerated() where segment.span == nil && segment.entryBytes > 0 {
            var span: ClosedRange<Timestamp>?
            ArchiveSegment.forEachEntry(
                inFileContents: try directory.readFile(
                    named: segment.entriesFile, from: 0, count: Limits.segmentFileBytes) ?? []
            ) {
                key, _, _ in span = (key.finishedAt...key.finishedAt).union(span)
            }
            try closeSegment(at: index, finishTimes: span)
        }
        startSegment()
    }

    private mutating func startSegment() {
        segments.append(ArchiveSegment(number: (segments.last?.number ?? 0) + 1))
        span = nil
    }

    private mutating func closeSegment(at index: Int, finishTimes span: ClosedRange<Timestamp>?) throws {
        guard let span else { return }
        let name = segments[index].entriesFile
        segments[index].span = span
        try directory.renameFile(name, to: segments[index].entriesFile)
    }

    private mutating func append(_ batch: ArchiveBatch) throws {
        let last = segments.count - 1
        if let more = batch.span {
            let block = Blocks.makeBlock(containing: batch.entries.bytes)
            try directory.append(block, toFile: segments[last].entriesFile)
            segments[last].entryBytes += block.count
            span = more.union(span)
        }
        if !batch.hidden.entries.isEmpty {
            let block = Blocks.makeBlock(containing: batch.hidden.packed)
            try directory.append(block, toFile: segments[last].hiddenFile)
            segments[last].hiddenBytes += block.count
        }
        guard segments[last].bytes >= min(Limits.segmentBytes, capacity / 16) else { return }
        try closeSegment(at: last, finishTimes: span)
        startSegment()
    }

    private mutating func evictOldSegments() throws {
        var (bytes, hidden) = segments.reduce((0, 0)) { ($0.0 + $1.bytes, $0.1 + $1.hiddenBytes) }
        // Limit the number of segments as well as their total size, because each restart leaves a small segment.
        let maximumSegments = capacity / Limits.segmentBytes + Limits.smallSegments
        while segments.count > 1, bytes > capacity || hidden > hiddenCapacity || segments.count > maximumSegments {
            let oldest = segments.removeFirst()
            try directory.removeFile(named: oldest.entriesFile)
            try directory.removeFile(named: oldest.hiddenFile)
            bytes -= oldest.bytes
            hidden -= oldest.hiddenBytes
        }
    }
}

extension Limits {
    /// The size at which an archive segment is closed.
    static let segmentBytes = 4 << 20
    /// The maximum number of bytes read from a segment file. A large last batch can make the file exceed
    /// `segmentBytes`.
    static let segmentFileBytes = 64 << 20
    static let smallSegments = 1000
    /// The maximum total size of the archive's tombstones (records that hide obsolete entries), in bytes. A search
    /// loads all tombstones into memory. Above this size, the oldest segments are removed.
    public static let hiddenBytes = 8 << 20
}
