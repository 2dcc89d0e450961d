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

extension Codec {
    public static var placementReport: Codec<PlacementReport> {
        .record {
            try .init(
                view: $0.next(\.view, .varint), disk: $0.next(\.disk, .enumCase("disk condition")),
                freeMemoryBytes: $0.next(\.freeMemoryBytes, .varint), isMoving: $0.next(\.isMoving, .bool),
                ledgers: $0.next(\.ledgers, .placedLedger.array(upTo: Limits.ledgers, "ledgers")))
        }
    }

    private static var placedLedger: Codec<PlacementReport.Ledger> {
        .record(isExtensible: true) {
            try .init(
                id: $0.next(\.id, .ledgerID), backlog: Int(clamping: $0.next({ UInt64($0.backlog) }, .varint)),
                memoryBytes: $0.next(\.memoryBytes, .varint),
                excluded: $0.next(\.excluded, .nodeName.array(upTo: Limits.members, "excluded nodes")))
        }
    }

    public static var moveRequest: Codec<MoveRequest> {
        .record { try .init(view: $0.next(\.view, .varint), move: $0.next(\.move, .ledgerMove)) }
    }

    static var ledgerMove: Codec<LedgerMove> {
        .record {
            try .init(
                ledger: $0.next(\.ledger, .ledgerID), owner: $0.next(\.owner, .nodeName),
                added: $0.next(\.added, .nodeName.optional), removed: $0.next(\.removed, .nodeName.optional))
        }
    }
}

extension Limits {
    /// The largest backlog of a ledger that placement distinguishes. Its sums of squares cannot overflow below this.
    static let reportedBacklog = 1 << 26
}
