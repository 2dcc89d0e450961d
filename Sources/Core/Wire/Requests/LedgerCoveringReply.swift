public import ApusPrimitives

/// A response about many tasks that also lists the ledgers that the node searched.
///
/// A ledger can change owners while a request goes to all nodes, so that neither the old nor the new owner searches it.
/// The caller detects such a gap by comparing the covered ledgers with the view.
public protocol LedgerCoveringReply: Sendable {
    /// The ledgers that the node owned for the whole search.
    var covered: Set<LedgerID>? { get }
}

extension ByteWriter {
    mutating func writeCoveredLedgers(fieldNumber number: UInt64, _ value: Set<LedgerID>?) {
        writeField(number, value?.indexSorted()) { writer, ledgers in
            writer.writeArray(ledgers) { $0.writeLedgerID($1) }
        }
    }
}

extension ByteReader {
    mutating func readCoveredLedgers() throws(WireError) -> Set<LedgerID> {
        Set(try readLedgerIDs(upTo: Limits.ledgers, "ledgers"))
    }

    /// Reads the optional numbered fields at the end of a message. The only known field lists the ledgers that the
    /// sender searched. Returns those ledgers, or nil if the field is absent.
    mutating func readTrailingCoveredLedgers() throws(WireError) -> Set<LedgerID>? {
        var covered: Set<LedgerID>?
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            covered = try reader.readCoveredLedgers()
            return true
        }
        return covered
    }
}
