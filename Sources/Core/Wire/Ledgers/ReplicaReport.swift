public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A node's reply to a query about some ledgers: the state of its own replicas, and what it knows as a primary.
public struct ReplicaReport: Hashable, Sendable {
    /// What the responding node knows about a ledger of which it is the primary.
    public struct Primary: Hashable, Sendable {
        public var ledger: LedgerID
        public var term: Term
        /// Whether the primary replicates the ledger to the node that asked.
        public var isCallerFollower: Bool
        public var gaps: [LedgerGap]

        public init(ledger: LedgerID, term: Term, isCallerFollower: Bool, gaps: [LedgerGap]) {
            self.ledger = ledger
            self.term = term
            self.isCallerFollower = isCallerFollower
            self.gaps = gaps
        }
    }

    /// One position for each ledger of the query.
    public var positions: [ReplicaPosition]
    public var primaries: [Primary]?

    public init(positions: [ReplicaPosition], primaries: [Primary]?) {
        self.positions = positions
        self.primaries = primaries
    }
}

extension ByteWriter {
    public mutating func writeReplicaReport(_ value: ReplicaReport) {
        writeArray(value.positions) { writer, position in
            writer.writeLedgerID(position.ledger)
            writer.writeStoreHolder(position.replica)
            writer.writeUInt64(position.term.rawValue)
            writer.writeUInt64(position.sequence)
        }
        writeField(1, value.positions.filter { !$0.isVerified }.map(\.ledger), unlessEqualTo: []) { writer, ledgers in
            writer.writeArray(ledgers) { $0.writeLedgerID($1) }
        }
        writeField(2, value.primaries) { writer, primaries in
            writer.writeArray(primaries) { writer, primary in
                writer.writeLedgerID(primary.ledger)
                writer.writeVarint(primary.term.rawValue)
                writer.writeBool(primary.isCallerFollower)
                writer.writeLedgerGaps(primary.gaps)
            }
        }
    }

    mutating func writeLedgerGaps(_ gaps: [LedgerGap]) {
        writeArray(gaps) { writer, gap in
            writer.writeVarint(gap.lastSequence)
            writer.writeVarint(gap.milliseconds)
        }
    }
}

extension ByteReader {
    /// Reads a `ReplicaReport`, which must be the last value of its message.
    public mutating func readReplicaReport() throws(WireError) -> ReplicaReport {
        let positions = try readArray(upTo: Limits.ledgers, "positions") { (reader) throws(WireError) in
            ReplicaPosition(
                ledger: try reader.readLedgerID(), replica: try reader.readStoreHolder(),
                term: Term(try reader.readUInt64()), sequence: try reader.readUInt64())
        }
        var report = ReplicaReport(positions: positions, primaries: nil)
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1:
                let unverified = Set(try reader.readLedgerIDs(upTo: Limits.ledgers, "unverified ledgers"))
                for index in positions.indices where unverified.contains(positions[index].ledger) {
                    report.positions[index].isVerified = false
                }
            case 2:
                report.primaries = try reader.readArray(upTo: Limits.ledgers, "primaries") {
                    (reader) throws(WireError) in
                    ReplicaReport.Primary(
                        ledger: try reader.readLedgerID(), term: try reader.readTerm(),
                        isCallerFollower: try reader.readBool(), gaps: try reader.readLedgerGaps())
                }
            default: return false
            }
            return true
        }
        return report
    }

    mutating func readLedgerGaps() throws(WireError) -> [LedgerGap] {
        try readArray(upTo: Limits.ledgerGaps, "gaps") { (reader) throws(WireError) in
            LedgerGap(lastSequence: try reader.readVarint(), milliseconds: try reader.readVarint())
        }
    }
}
