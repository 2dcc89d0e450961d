public import ApusPrimitives

/// An answer about many tasks, which tells whose they are.
///
/// A ledger may change owners while all nodes are asked: the earlier one does not have it any more, and the later one not yet.
/// Only from the answers can the asker see that nobody has looked at its tasks.
public protocol LedgerCoveringReply: Sendable {
    /// Ledgers that the node owned from the beginning to the end of its look. Nil: it is of a version that does not tell.
    var covered: Set<LedgerID>? { get }
}

extension ByteWriter {
    mutating func writeCoveredLedgers(_ number: UInt64, _ value: Set<LedgerID>?) {
        writeField(number, value?.sorted()) { writer, ledgers in writer.writeArray(ledgers) { $0.writeLedgerID($1) } }
    }
}

extension ByteReader {
    mutating func readCoveredLedgers() throws(WireError) -> Set<LedgerID> {
        Set(try readArray(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in try reader.readLedgerID() })
    }

    /// Of a message that has no other fields.
    mutating func readTrailingCoveredLedgers() throws(WireError) -> Set<LedgerID>? {
        var covered: Set<LedgerID>?
        try readFields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            covered = try reader.readCoveredLedgers()
            return true
        }
        return covered
    }
}
