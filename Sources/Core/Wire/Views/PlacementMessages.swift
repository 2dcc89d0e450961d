public import ApusPrimitives
public import ApusViews

/// What a node contributes to decisions about placement.
public struct PlacementReport: Hashable, Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        /// The number of unfinished tasks.
        public var backlog: Int
        public var memoryBytes: UInt64
        /// The nodes to which the owner cannot move the ledger at present.
        public var excluded: [NodeName]

        public init(id: LedgerID, backlog: Int, memoryBytes: UInt64, excluded: [NodeName]) {
            self.id = id
            self.backlog = min(backlog, Limits.reportedBacklog)
            self.memoryBytes = memoryBytes
            self.excluded = excluded
        }
    }

    public enum Disk: UInt8, Sendable {
        case working, slow, full
        /// An operation has been pending for long enough that it may be the start of a stall.
        case late
        case stalled
    }

    public var view: UInt64
    public var disk: Disk
    /// The memory that the node has left before it rejects submissions.
    public var freeMemoryBytes: UInt64
    /// Whether the node is moving one of its ledgers.
    public var isMoving: Bool
    /// The ledgers that the node owns.
    public var ledgers: [Ledger]

    public init(view: UInt64, disk: Disk, freeMemoryBytes: UInt64, isMoving: Bool, ledgers: [Ledger]) {
        self.view = view
        self.disk = disk
        self.freeMemoryBytes = freeMemoryBytes
        self.isMoving = isMoving
        self.ledgers = ledgers
    }
}

/// A request to a ledger's owner to perform a move, which is valid only in the view that it names.
public struct MoveRequest: Hashable, Sendable {
    public var view: UInt64
    public var move: LedgerMove

    public init(view: UInt64, move: LedgerMove) {
        self.view = view
        self.move = move
    }
}

extension ByteWriter {
    public mutating func writePlacementReport(_ value: PlacementReport) {
        writeVarint(value.view)
        writeUInt8(value.disk.rawValue)
        writeVarint(value.freeMemoryBytes)
        writeBool(value.isMoving)
        writeArray(value.ledgers) { writer, ledger in
            writer.writeLedgerID(ledger.id)
            writer.writeVarint(UInt64(ledger.backlog))
            writer.writeVarint(ledger.memoryBytes)
            writer.writeArray(ledger.excluded) { $0.writeNodeName($1) }
            writer.writeEndOfFields()
        }
    }

    public mutating func writeMoveRequest(_ value: MoveRequest) {
        writeVarint(value.view)
        writeLedgerMove(value.move)
    }

    mutating func writeLedgerMove(_ value: LedgerMove) {
        writeLedgerID(value.ledger)
        writeNodeName(value.owner)
        writeOptional(value.added) { $0.writeNodeName($1) }
        writeOptional(value.removed) { $0.writeNodeName($1) }
    }
}

extension ByteReader {
    public mutating func readPlacementReport() throws(WireError) -> PlacementReport {
        let view = try readVarint()
        guard let disk = PlacementReport.Disk(rawValue: try readUInt8()) else { throw .invalid("disk condition") }
        return PlacementReport(
            view: view, disk: disk, freeMemoryBytes: try readVarint(), isMoving: try readBool(),
            ledgers: try readArray(upTo: Limits.ledgers, "ledgers") { (reader) throws(WireError) in
                let ledger = PlacementReport.Ledger(
                    id: try reader.readLedgerID(), backlog: Int(clamping: try reader.readVarint()),
                    memoryBytes: try reader.readVarint(),
                    excluded: try reader.readArray(upTo: Limits.members, "excluded nodes") {
                        (reader) throws(WireError) in try reader.readNodeName()
                    })
                try reader.skipFields()
                return ledger
            })
    }

    public mutating func readMoveRequest() throws(WireError) -> MoveRequest {
        MoveRequest(view: try readVarint(), move: try readLedgerMove())
    }

    mutating func readLedgerMove() throws(WireError) -> LedgerMove {
        LedgerMove(
            ledger: try readLedgerID(), owner: try readNodeName(), added: try readBool() ? try readNodeName() : nil,
            removed: try readBool() ? try readNodeName() : nil)
    }
}

extension Limits {
    /// The largest backlog of a ledger that placement distinguishes. Its sums of squares cannot overflow below this.
    static let reportedBacklog = 1 << 26
}
