public import ApusPrimitives
public import ApusTaskLedger

// Encodes the journal records of a node's ledgers.
//
// Instants are stored as ages, relative to the time of writing. Records are written in groups, each with a wall-clock
// time. To decode the ages, the caller converts that time to an instant and gives it to the `ByteReader`.

extension ByteWriter {
    public mutating func writeJournalRecord(_ value: JournalRecord) {
        switch value {
        case .entries(let ledger, let target, let entries, let committed):
            writeUInt8(1)
            writeLedgerID(ledger)
            writeUInt8(target.rawValue)
            writeArray(entries) { $0.writeLedgerEntry($1) }
            writeVarint(committed)
        case .seen(let ledger, let term):
            writeUInt8(2)
            writeLedgerID(ledger)
            writeVarint(term.rawValue)
        case .copyBegins(let ledger, let purpose, let place, let seen):
            writeUInt8(3)
            writeLedgerID(ledger)
            writeUInt8(purpose.rawValue)
            self.writeLogPosition(place)
            writeVarint(seen.rawValue)
        case .copyTail(let ledger, let purpose, let entries):
            writeUInt8(4)
            writeLedgerID(ledger)
            writeUInt8(purpose.rawValue)
            writeArray(entries) { $0.writeLedgerEntry($1) }
        case .copyRecords(let ledger, let purpose, let records):
            writeUInt8(5)
            writeLedgerID(ledger)
            writeUInt8(purpose.rawValue)
            writeArray(records) { $0.writeTaskRecord($1) }
        case .copyEnds(let ledger, let purpose, let committed, let forgotten, let counts):
            writeUInt8(6)
            writeLedgerID(ledger)
            writeUInt8(purpose.rawValue)
            writeVarint(committed)
            writeOptional(forgotten) { $0.writeTaskID($1) }
            writeField(1, counts, unlessEqualTo: TaskCounts()) { $0.writeTaskCounts($1) }
        case .dropped(let ledger):
            writeUInt8(7)
            writeLedgerID(ledger)
        case .opened:
            writeUInt8(8)
        case .copyKeys(let ledger, let purpose, let keys):
            writeUInt8(9)
            writeLedgerID(ledger)
            writeUInt8(purpose.rawValue)
            writeArray(keys) { $0.writeKeyBinding($1) }
        }
    }
}

extension ByteReader {
    public mutating func readJournalRecord() throws(WireError) -> JournalRecord {
        switch try readUInt8() {
        case 1:
            .entries(try readLedgerID(), try readJournalTarget(), try readLedgerEntries(), committed: try readVarint())
        case 2: .seen(try readLedgerID(), try readTerm())
        case 3:
            .copyBegins(
                try readLedgerID(), try readCopyPurpose(), position: try readLogPosition(), seen: try readTerm())
        case 4: .copyTail(try readLedgerID(), try readCopyPurpose(), try readLedgerEntries())
        case 5:
            .copyRecords(
                try readLedgerID(), try readCopyPurpose(),
                try readTaskRecords(upTo: Limits.readablePartCount, "records"))
        case 6:
            .copyEnds(
                try readLedgerID(), try readCopyPurpose(), committed: try readVarint(),
                evictedUpTo: try readOptionalTaskID(),
                counts: try readTrailingTaskCounts())
        case 7: .dropped(try readLedgerID())
        case 8: .opened
        case 9: .copyKeys(try readLedgerID(), try readCopyPurpose(), try readKeyBindings())
        default: throw .invalid("kind of journal record")
        }
    }

    /// Reads only the ledger ID of a record, to identify the ledger of a record that cannot be fully decoded.
    public mutating func readJournalRecordLedgerID() throws(WireError) -> LedgerID {
        switch try readUInt8() {
        case 1...7, 9: try readLedgerID()
        default: throw .invalid("kind of journal record")
        }
    }

    private mutating func readJournalTarget() throws(WireError) -> JournalRecord.Target {
        guard let value = JournalRecord.Target(rawValue: try readUInt8()) else { throw .invalid("target of entries") }
        return value
    }

    private mutating func readCopyPurpose() throws(WireError) -> JournalRecord.Purpose {
        guard let value = JournalRecord.Purpose(rawValue: try readUInt8()) else { throw .invalid("purpose of a copy") }
        return value
    }
}
