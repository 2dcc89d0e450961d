public import ApusPrimitives

/// Lines on their way to the register.
public struct RegisterBatch: Sendable {
    fileprivate var lines = Packer()
    fileprivate var span: ClosedRange<Timestamp>?
    public var hidden = HiddenRuns()

    public init() {}

    public var isEmpty: Bool { span == nil && hidden.entries.isEmpty }
    /// About how many bytes it takes.
    public var cost: Int { lines.bytes.count + 20 * hidden.entries.count }

    public mutating func add(_ task: EndedTask) {
        if span == nil { lines.bytes.reserveCapacity(256) }
        task.pack(into: &lines)
        let time = max(Timestamp(milliseconds: 0), min(task.key.finishedAt, .last))
        span = (time...time).including(span)
    }

    public mutating func add(_ other: RegisterBatch) {
        lines.bytes += other.lines.bytes
        span = other.span?.including(span) ?? span
        hidden.entries += other.hidden.entries
    }
}

/// Appends to the register, and removes its oldest segments when it has more than its room. Calls block.
public struct RegisterWriter: Sendable {
    private let folder: any PastFolder
    private let room: Int
    private let hiddenRoom: Int
    /// The last one is written to. Empty: the folder was not looked at yet, or a call has failed since.
    private var segments: [Segment] = []
    /// Of the lines in the last segment.
    private var span: ClosedRange<Timestamp>?

    /// - Parameter room: in bytes; 0 keeps nothing.
    public init(in folder: any PastFolder, room: Int, hiddenRoom: Int = Limits.hiddenBytes) {
        self.folder = folder
        self.room = room
        self.hiddenRoom = hiddenRoom
    }

    /// An empty batch only brings the files within the room.
    public mutating func write(_ batch: RegisterBatch) throws {
        do {
            if segments.isEmpty { try open() }
            if room > 0 { try append(batch) }
            try trim()
        } catch {
            // Nobody knows what was written, so the next call looks.
            segments = []
            throw error
        }
    }

    /// What an earlier process has written to is closed.
    private mutating func open() throws {
        segments = try Segment.all(in: folder)
        for (place, segment) in segments.enumerated() where segment.span == nil && segment.lineBytes > 0 {
            var span: ClosedRange<Timestamp>?
            Segment.eachLine(of: try folder.read(segment.linesFile, from: 0, count: Limits.segmentFileBytes) ?? []) {
                key, _, _ in span = (key.finishedAt...key.finishedAt).including(span)
            }
            try close(place, span)
        }
        begin()
    }

    private mutating func begin() {
        segments.append(Segment(number: (segments.last?.number ?? 0) + 1))
        span = nil
    }

    private mutating func close(_ place: Int, _ span: ClosedRange<Timestamp>?) throws {
        guard let span else { return }
        let name = segments[place].linesFile
        segments[place].span = span
        try folder.rename(name, to: segments[place].linesFile)
    }

    private mutating func append(_ batch: RegisterBatch) throws {
        let last = segments.count - 1
        if let more = batch.span {
            let block = Blocks.block(of: batch.lines.bytes)
            try folder.append(block, to: segments[last].linesFile)
            segments[last].lineBytes += block.count
            span = more.including(span)
        }
        if !batch.hidden.entries.isEmpty {
            let block = Blocks.block(of: batch.hidden.packed)
            try folder.append(block, to: segments[last].hiddenFile)
            segments[last].hiddenBytes += block.count
        }
        guard segments[last].bytes >= min(Limits.segmentBytes, room / 16) else { return }
        try close(last, span)
        begin()
    }

    private mutating func trim() throws {
        var (bytes, hidden) = segments.reduce((0, 0)) { ($0.0 + $1.bytes, $0.1 + $1.hiddenBytes) }
        // Each restart leaves a small one.
        let most = room / Limits.segmentBytes + Limits.smallSegments
        while segments.count > 1, bytes > room || hidden > hiddenRoom || segments.count > most {
            let oldest = segments.removeFirst()
            try folder.remove(oldest.linesFile)
            try folder.remove(oldest.hiddenFile)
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
