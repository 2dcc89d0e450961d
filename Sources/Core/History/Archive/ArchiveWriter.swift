public import ApusPrimitives

/// Lines on their way to the register.
public struct ArchiveBatch: Sendable {
    fileprivate var entries = Packer()
    fileprivate var span: ClosedRange<Timestamp>?
    public var hidden = HiddenRuns()

    public init() {}

    public var isEmpty: Bool { span == nil && hidden.entries.isEmpty }
    /// About how many bytes it takes.
    public var cost: Int { entries.bytes.count + 20 * hidden.entries.count }

    public mutating func add(_ task: ArchiveEntry) {
        if span == nil { entries.bytes.reserveCapacity(256) }
        task.pack(into: &entries)
        let time = max(Timestamp(milliseconds: 0), min(task.key.finishedAt, .last))
        span = (time...time).union(span)
    }

    public mutating func add(_ other: ArchiveBatch) {
        entries.bytes += other.entries.bytes
        span = other.span?.union(span) ?? span
        hidden.entries += other.hidden.entries
    }
}

/// Appends to the register, and removes its oldest segments when it has more than its room. Calls block.
public struct ArchiveWriter: Sendable {
    private let directory: any HistoryDirectory
    private let capacity: Int
    private let hiddenCapacity: Int
    /// The last one is written to. Empty: the folder was not looked at yet, or a call has failed since.
    private var segments: [ArchiveSegment] = []
    /// Of the lines in the last segment.
    private var span: ClosedRange<Timestamp>?

    /// - Parameter room: in bytes; 0 keeps nothing.
    public init(in directory: any HistoryDirectory, capacity: Int, hiddenCapacity: Int = Limits.hiddenBytes) {
        self.directory = directory
        self.capacity = capacity
        self.hiddenCapacity = hiddenCapacity
    }

    /// An empty batch only brings the files within the room.
    public mutating func write(_ batch: ArchiveBatch) throws {
        do {
            if segments.isEmpty { try recoverSegments() }
            if capacity > 0 { try append(batch) }
            try evictOldSegments()
        } catch {
            // Nobody knows what was written, so the next call looks.
            segments = []
            throw error
        }
    }

    /// What an earlier process has written to is closed.
    private mutating func recoverSegments() throws {
        segments = try ArchiveSegment.listSegments(in: directory)
        for (index, segment) in segments.enumerated() where segment.span == nil && segment.entryBytes > 0 {
            var span: ClosedRange<Timestamp>?
            ArchiveSegment.forEachEntry(
                of: try directory.read(segment.entriesFile, from: 0, count: Limits.segmentFileBytes) ?? []
            ) {
                key, _, _ in span = (key.finishedAt...key.finishedAt).union(span)
            }
            try closeSegment(index, span)
        }
        startSegment()
    }

    private mutating func startSegment() {
        segments.append(ArchiveSegment(number: (segments.last?.number ?? 0) + 1))
        span = nil
    }

    private mutating func closeSegment(_ index: Int, _ span: ClosedRange<Timestamp>?) throws {
        guard let span else { return }
        let name = segments[index].entriesFile
        segments[index].span = span
        try directory.rename(name, to: segments[index].entriesFile)
    }

    private mutating func append(_ batch: ArchiveBatch) throws {
        let last = segments.count - 1
        if let more = batch.span {
            let block = Blocks.makeBlock(containing: batch.entries.bytes)
            try directory.append(block, to: segments[last].entriesFile)
            segments[last].entryBytes += block.count
            span = more.union(span)
        }
        if !batch.hidden.entries.isEmpty {
            let block = Blocks.makeBlock(containing: batch.hidden.packed)
            try directory.append(block, to: segments[last].hiddenFile)
            segments[last].hiddenBytes += block.count
        }
        guard segments[last].bytes >= min(Limits.segmentBytes, capacity / 16) else { return }
        try closeSegment(last, span)
        startSegment()
    }

    private mutating func evictOldSegments() throws {
        var (bytes, hidden) = segments.reduce((0, 0)) { ($0.0 + $1.bytes, $0.1 + $1.hiddenBytes) }
        // Each restart leaves a small one.
        let maximumSegments = capacity / Limits.segmentBytes + Limits.smallSegments
        while segments.count > 1, bytes > capacity || hidden > hiddenCapacity || segments.count > maximumSegments {
            let oldest = segments.removeFirst()
            try directory.remove(oldest.entriesFile)
            try directory.remove(oldest.hiddenFile)
            bytes -= oldest.bytes
            hidden -= oldest.hiddenBytes
        }
    }
}

extension Limits {
    /// A segment of the register is full with so many bytes.
    static let segmentBytes = 4 << 20
    /// What is read of one: its last batch may have been large.
    static let segmentFileBytes = 64 << 20
    static let smallSegments = 1000
    /// What hides lines: a search has all of it in memory. Beyond this the oldest segments go.
    public static let hiddenBytes = 8 << 20
}
