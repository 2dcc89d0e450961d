public import ApusPrimitives

/// The rows of one process of a node in one hour: a file, such as `496920.node-1.18f3a.minutes`.
///
/// Only that process adds rows, at the end. So each copy is a beginning of the same bytes, and the longest is the best.
/// An answer takes each sheet from one node, which is why nothing is counted twice.
public struct Sheet: Hashable, Comparable, Sendable {
    /// Since 1970.
    public var hour: Int
    public var node: NodeName
    /// Tells the processes of the node apart.
    public var process: UInt64

    public init(at time: Timestamp, node: NodeName, process: UInt64) {
        hour = Int(max(0, min(time, .last).milliseconds) / PastStep.hour.milliseconds)
        self.node = node
        self.process = process
    }

    public var begin: Timestamp { Timestamp(milliseconds: Int64(hour) * PastStep.hour.milliseconds) }

    public static func < (a: Sheet, b: Sheet) -> Bool { (a.hour, a.node, a.process) < (b.hour, b.node, b.process) }
}

/// A sheet as a node has it.
public struct SheetFile: Hashable, Sendable {
    public var sheet: Sheet
    /// Its minutes were folded to quarters of an hour.
    public var isFolded: Bool
    public var size: Int

    public init(_ sheet: Sheet, isFolded: Bool = false, size: Int = 0) {
        self.sheet = sheet
        self.isFolded = isFolded
        self.size = size
    }

    var name: String {
        "\(sheet.hour).\(sheet.node).\(String(sheet.process, radix: 16)).\(isFolded ? "quarters" : "minutes")"
    }

    /// Nil: the file is something else.
    init?(name: String, size: Int) {
        let parts = name.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count >= 4, let hour = UInt32(parts[0]), let process = UInt64(parts[parts.count - 2], radix: 16),
            let node = NodeName(parts.dropFirst().dropLast(2).joined(separator: "."))
        else { return nil }
        let begin = Timestamp(milliseconds: Int64(hour) * PastStep.hour.milliseconds)
        self.init(Sheet(at: begin, node: node, process: process), isFolded: parts.last == "quarters", size: size)
        guard self.name == name else { return nil }
    }

    func isBetter(than other: SheetFile) -> Bool { isFolded == other.isFolded ? size > other.size : other.isFolded }
}

extension SheetFile: Packable {
    public func pack(into packer: inout Packer) {
        packer.text(name)
        packer.size(size)
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        guard let file = SheetFile(name: try unpacker.text(), size: try unpacker.size()) else { throw Garbled() }
        self = file
    }
}

/// What a node has of the history.
public struct Inventory: Hashable, Sendable {
    /// Of the node's present process.
    public var process: UInt64
    public var files: [SheetFile]
    public var marks: PastMarks
    /// Of its first row; nil: it has none.
    public var knownSince: Timestamp?

    /// Which node is to add up which sheets. A process that answers adds up its own, since it also has the running minute.
    public static func shares(of inventories: [NodeName: Inventory]) -> [NodeName: [SheetFile]] {
        var best: [Sheet: (file: SheetFile, holder: NodeName)] = [:]
        for (holder, inventory) in inventories.sorted(by: { $0.key < $1.key }) {
            for file in inventory.files where inventories[file.sheet.node]?.process != file.sheet.process {
                if let known = best[file.sheet], !file.isBetter(than: known.file) { continue }
                best[file.sheet] = (file, holder)
            }
        }
        var shares = inventories.mapValues { _ in [SheetFile]() }
        for (_, choice) in best.sorted(by: { $0.key < $1.key }) { shares[choice.holder]?.append(choice.file) }
        return shares
    }
}

extension Inventory: Packable {
    public func pack(into packer: inout Packer) {
        packer.number(process)
        packer.list(files) { $1.pack(into: &$0) }
        marks.pack(into: &packer)
        packer.optional(knownSince) { $0.time($1) }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        process = try unpacker.number()
        files = try unpacker.list { try SheetFile(from: &$0) }
        marks = try PastMarks(from: &unpacker)
        knownSince = try unpacker.optional { try $0.time() }
    }
}

/// A part of a sheet, on its way to a node that keeps a copy.
public struct SheetPart: Hashable, Packable {
    public var bytes: [UInt8]

    public init(_ bytes: [UInt8]) { self.bytes = bytes }
    public func pack(into packer: inout Packer) { packer.data(bytes) }
    public init(from unpacker: inout Unpacker) throws(Garbled) { bytes = try unpacker.data() }
}
