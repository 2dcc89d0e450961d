public import ApusPrimitives

/// Identifies the history rows of one node process for one hour, stored in a file such as
/// `496920.node-1.18f3a.minutes`.
///
/// Only that process appends rows, so every replica is a prefix of the same bytes, and the longest replica is the most
/// complete. A query reads each segment from exactly one node, so no row is counted twice.
public struct HistorySegment: Hashable, Comparable, Sendable {
    /// The segment's hour, counted from 1970.
    public var hour: Int
    public var node: NodeName
    /// The ID that distinguishes the processes of one node.
    public var process: UInt64

    public init(at time: Timestamp, node: NodeName, process: UInt64) {
        hour = Int(max(0, min(time, .last).milliseconds) / HistoryResolution.hour.milliseconds)
        self.node = node
        self.process = process
    }

    public var start: Timestamp { Timestamp(milliseconds: Int64(hour) * HistoryResolution.hour.milliseconds) }

    public static func < (a: HistorySegment, b: HistorySegment) -> Bool {
        (a.hour, a.node, a.process) < (b.hour, b.node, b.process)
    }
}

/// One node's file of a history segment.
public struct HistorySegmentFile: Hashable, Sendable {
    public var segment: HistorySegment
    /// Whether the per-minute rows were downsampled to 15-minute rows.
    public var isDownsampled: Bool
    public var size: Int

    public init(_ segment: HistorySegment, isDownsampled: Bool = false, size: Int = 0) {
        self.segment = segment
        self.isDownsampled = isDownsampled
        self.size = size
    }

    var name: String {
        "\(segment.hour).\(segment.node).\(String(segment.process, radix: 16)).\(isDownsampled ? "quarters" : "minutes")"
    }

    /// Parses a file name. Returns nil if the file is not a history segment.
    init?(name: String, size: Int) {
        let parts = name.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count >= 4, let hour = UInt32(parts[0]), let process = UInt64(parts[parts.count - 2], radix: 16),
            let node = NodeName(parts.dropFirst().dropLast(2).joined(separator: "."))
        else { return nil }
        let start = Timestamp(milliseconds: Int64(hour) * HistoryResolution.hour.milliseconds)
        self.init(
            HistorySegment(at: start, node: node, process: process), isDownsampled: parts.last == "quarters", size: size
        )
        guard self.name == name else { return nil }
    }

    func isPreferredReplica(over other: HistorySegmentFile) -> Bool {
        isDownsampled == other.isDownsampled ? size > other.size : other.isDownsampled
    }
}

extension HistorySegmentFile: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writePackedText(name)
        writer.writeSize(size)
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        guard let file = HistorySegmentFile(name: try reader.readPackedText(), size: try reader.readSize()) else {
            throw .invalid("segment file")
        }
        self = file
    }
}

/// The history files and annotations that one node stores.
public struct HistoryInventory: Hashable, Sendable {
    /// The ID of the node's current process.
    public var process: UInt64
    public var files: [HistorySegmentFile]
    public var annotations: HistoryAnnotations
    /// The time of the node's oldest row. Nil if the node has no rows.
    public var knownSince: Timestamp?

    /// Assigns each history segment to exactly one node, which then aggregates it for a query. The chosen node is the
    /// one with the most detailed and complete replica. A segment is not assigned if the process that wrote it is in
    /// `inventories`, because a running process always aggregates its own segments.
    public static func assignSegments(from inventories: [NodeName: HistoryInventory]) -> [NodeName:
        [HistorySegmentFile]]
    {
        var best: [HistorySegment: (file: HistorySegmentFile, holder: NodeName)] = [:]
        for (holder, inventory) in inventories.indexSorted(by: { $0.key < $1.key }) {
            for file in inventory.files where inventories[file.segment.node]?.process != file.segment.process {
                if let known = best[file.segment], !file.isPreferredReplica(over: known.file) { continue }
                best[file.segment] = (file, holder)
            }
        }
        var assignments = inventories.mapValues { _ in [HistorySegmentFile]() }
        for (_, choice) in best.indexSorted(by: { $0.key < $1.key }) { assignments[choice.holder]?.append(choice.file) }
        return assignments
    }
}

extension HistoryInventory: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeVarint(process)
        writer.writeArray(files) { $1.pack(into: &$0) }
        annotations.pack(into: &writer)
        writer.writeOptional(knownSince) { $0.writeTimestamp($1) }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        process = try reader.readVarint()
        files = try reader.readPackedArray(of: HistorySegmentFile.self)
        annotations = try HistoryAnnotations(from: &reader)
        knownSince = try reader.readOptionalTimestamp()
    }
}

/// A chunk of a segment file, sent to a node that stores a replica.
public struct HistorySegmentChunk: Hashable, Packable {
    public var bytes: [UInt8]

    public init(_ bytes: [UInt8]) { self.bytes = bytes }
    public func pack(into writer: inout ByteWriter) { writer.writeByteString(bytes) }
    public init(from reader: inout ByteReader) throws(WireError) {
        bytes = try reader.readByteString(upTo: .max, "segment chunk")
    }
}
