public import ApusPrimitives

/// The rows of one process of a node in one hour: a file, such as `496920.node-1.18f3a.minutes`.
///
/// Only that process adds rows, at the end. So each copy is a beginning of the same bytes, and the longest is the best.
/// An answer takes each sheet from one node, which is why nothing is counted twice.
public struct HistorySegment: Hashable, Comparable, Sendable {
    /// Since 1970.
    public var hour: Int
    public var node: NodeName
    /// Tells the processes of the node apart.
    public var process: UInt64

    public init(at time: Timestamp, node: NodeName, process: UInt64) {
        hour = Int(max(0, min(time, .last).milliseconds) / HistoryStep.hour.milliseconds)
        self.node = node
        self.process = process
    }

    public var start: Timestamp { Timestamp(milliseconds: Int64(hour) * HistoryStep.hour.milliseconds) }

    public static func < (a: HistorySegment, b: HistorySegment) -> Bool {
        (a.hour, a.node, a.process) < (b.hour, b.node, b.process)
    }
}

/// A sheet as a node has it.
public struct HistorySegmentFile: Hashable, Sendable {
    public var segment: HistorySegment
    /// Its minutes were folded to quarters of an hour.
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

    /// Nil: the file is something else.
    init?(name: String, size: Int) {
        let parts = name.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count >= 4, let hour = UInt32(parts[0]), let process = UInt64(parts[parts.count - 2], radix: 16),
            let node = NodeName(parts.dropFirst().dropLast(2).joined(separator: "."))
        else { return nil }
        let start = Timestamp(milliseconds: Int64(hour) * HistoryStep.hour.milliseconds)
        self.init(
            HistorySegment(at: start, node: node, process: process), isDownsampled: parts.last == "quarters", size: size
        )
        guard self.name == name else { return nil }
    }

    func isBetter(than other: HistorySegmentFile) -> Bool {
        isDownsampled == other.isDownsampled ? size > other.size : other.isDownsampled
    }
}

extension HistorySegmentFile: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeString(name)
        packer.writeSize(size)
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        guard let file = HistorySegmentFile(name: try unpacker.readString(), size: try unpacker.readSize()) else {
            throw UnpackError()
        }
        self = file
    }
}

/// What a node has of the history.
public struct HistoryInventory: Hashable, Sendable {
    /// Of the node's present process.
    public var process: UInt64
    public var files: [HistorySegmentFile]
    public var annotations: HistoryAnnotations
    /// Of its first row; nil: it has none.
    public var knownSince: Timestamp?

    /// Which node is to add up which sheets. A process that answers adds up its own, since it also has the running minute.
    public static func assignSegments(from inventories: [NodeName: HistoryInventory]) -> [NodeName:
        [HistorySegmentFile]]
    {
        var best: [HistorySegment: (file: HistorySegmentFile, holder: NodeName)] = [:]
        for (holder, inventory) in inventories.sorted(by: { $0.key < $1.key }) {
            for file in inventory.files where inventories[file.segment.node]?.process != file.segment.process {
                if let known = best[file.segment], !file.isBetter(than: known.file) { continue }
                best[file.segment] = (file, holder)
            }
        }
        var assignments = inventories.mapValues { _ in [HistorySegmentFile]() }
        for (_, choice) in best.sorted(by: { $0.key < $1.key }) { assignments[choice.holder]?.append(choice.file) }
        return assignments
    }
}

extension HistoryInventory: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeVarint(process)
        packer.writeArray(files) { $1.pack(into: &$0) }
        annotations.pack(into: &packer)
        packer.writeOptional(knownSince) { $0.writeTimestamp($1) }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        process = try unpacker.readVarint()
        files = try unpacker.readArray { try HistorySegmentFile(from: &$0) }
        annotations = try HistoryAnnotations(from: &unpacker)
        knownSince = try unpacker.readOptional { try $0.readTimestamp() }
    }
}

/// A part of a sheet, on its way to a node that keeps a copy.
public struct HistorySegmentChunk: Hashable, Packable {
    public var bytes: [UInt8]

    public init(_ bytes: [UInt8]) { self.bytes = bytes }
    public func pack(into packer: inout Packer) { packer.writeBytes(bytes) }
    public init(from unpacker: inout Unpacker) throws(UnpackError) { bytes = try unpacker.readBytes() }
}
