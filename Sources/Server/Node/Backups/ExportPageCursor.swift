import ApusJournal
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The complete state of an export between two pages. The client holds the cursor, so any node can serve the next page.
struct ExportPageCursor: Hashable, Sendable {
    struct Counts: Hashable, Sendable {
        var settings: UInt64 = 0
        var keys: UInt64 = 0
        var tasks: UInt64 = 0
        var workflows: UInt64 = 0
        /// The number of large results that are missing from the backup, because they were lost or too large for a
        /// line.
        var missingResults: UInt64 = 0
    }

    var cluster: ClusterID
    /// The ID of the newest task that the export includes. See `ExportRequest`.
    var newest: TaskID
    var position = BackupPosition.start
    /// The ledger that determined where the previous page ended, because its response stopped at the earliest position.
    /// The next page queries this ledger first. Its stop position then limits the queries to the other ledgers, so that
    /// they return few entries that do not fit the page.
    var slowestLedger = LedgerID(0)
    var counts = Counts()
    /// The checksum of all lines before the line that contains this cursor.
    var checksum = BackupChecksum()

    /// The cursor encoded in hexadecimal. The text ends with a checksum, because a cursor with a wrong digit would
    /// silently skip tasks.
    var text: String {
        var writer = ByteWriter()
        writer.writeClusterID(cluster)
        writer.writeTaskID(newest)
        writer.writeBackupPosition(position)
        writer.writeUInt32(slowestLedger.rawValue)
        for count in [counts.settings, counts.keys, counts.tasks, counts.workflows, counts.missingResults] {
            writer.writeVarint(count)
        }
        writer.writeUInt32(checksum.value)
        return writer.checksummed.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
    }
}

extension ExportPageCursor {
    init(_ text: String) throws(WireError) {
        let digits = try text.map { (digit) throws(WireError) in
            guard let value = digit.hexDigitValue, digit.isASCII, !digit.isUppercase else { throw .invalid("digit") }
            return UInt8(value)
        }
        guard digits.count.isMultiple(of: 2) else { throw .truncated }
        let bytes = stride(from: 0, to: digits.count, by: 2).map { digits[$0] << 4 | digits[$0 + 1] }
        var reader = ByteReader(try ByteReader.verifyAndStripChecksum(bytes), now: .zero)
        self.init(
            cluster: try reader.readClusterID(), newest: try reader.readTaskID(),
            position: try reader.readBackupPosition(),
            slowestLedger: LedgerID(try reader.readUInt32()),
            counts: Counts(
                settings: try reader.readVarint(), keys: try reader.readVarint(), tasks: try reader.readVarint(),
                workflows: try reader.readVarint(), missingResults: try reader.readVarint()),
            checksum: BackupChecksum(try reader.readUInt32()))
        try reader.skipFieldsAndRequireEnd()
    }
}

extension ByteWriter {
    /// The written bytes, followed by their CRC-32C.
    var checksummed: [UInt8] {
        var copy = self
        copy.writeUInt32(CRC32C.checksum(of: bytes))
        return copy.bytes
    }
}

extension ByteReader {
    /// Verifies the CRC-32C at the end of `bytes`, and returns the bytes before it. Throws if the checksum does not
    /// match.
    static func verifyAndStripChecksum(_ bytes: [UInt8]) throws(WireError) -> ArraySlice<UInt8> {
        var tail = ByteReader(bytes.suffix(4), now: .zero)
        guard try tail.readUInt32() == CRC32C.checksum(of: Array(bytes.dropLast(4))) else { throw .invalid("checksum") }
        return bytes.dropLast(4)
    }
}
