import ApusJournal
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// All that is known of an export between two pages. The client keeps it, so any node can make the next page.
struct BackupCursor: Hashable, Sendable {
    struct Counts: Hashable, Sendable {
        var settings: UInt64 = 0
        var keys: UInt64 = 0
        var tasks: UInt64 = 0
        var workflows: UInt64 = 0
        /// Large results that are not in the lines of their tasks.
        var missingResults: UInt64 = 0
    }

    var cluster: ClusterID
    /// See `ExportRequest`.
    var newest: TaskID
    var place = BackupPlace.start
    /// The ledger that ended the last page. It is asked first, so that the others tell little in vain.
    var slowest = LedgerID(0)
    var counts = Counts()
    /// Of all lines before the one that has this cursor.
    var checksum = BackupChecksum()

    /// Hexadecimal, with a checksum of its own: a cursor with a wrong digit would leave tasks out.
    var text: String {
        var writer = ByteWriter()
        writer.clusterID(cluster)
        writer.taskID(newest)
        writer.backupPlace(place)
        writer.uint32(slowest.rawValue)
        for count in [counts.settings, counts.keys, counts.tasks, counts.workflows, counts.missingResults] {
            writer.varint(count)
        }
        writer.uint32(checksum.value)
        return writer.sealed.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
    }
}

extension BackupCursor {
    init(_ text: String) throws(WireError) {
        let digits = try text.map { (digit) throws(WireError) in
            guard let value = digit.hexDigitValue, digit.isASCII, !digit.isUppercase else { throw .invalid("digit") }
            return UInt8(value)
        }
        guard digits.count.isMultiple(of: 2) else { throw .truncated }
        let bytes = stride(from: 0, to: digits.count, by: 2).map { digits[$0] << 4 | digits[$0 + 1] }
        var reader = ByteReader(try ByteReader.unsealed(bytes), now: .zero)
        self.init(
            cluster: try reader.clusterID(), newest: try reader.taskID(), place: try reader.backupPlace(),
            slowest: LedgerID(try reader.uint32()),
            counts: Counts(
                settings: try reader.varint(), keys: try reader.varint(), tasks: try reader.varint(),
                workflows: try reader.varint(), missingResults: try reader.varint()),
            checksum: BackupChecksum(try reader.uint32()))
        try reader.finish()
    }
}

extension ByteWriter {
    /// The bytes, and their checksum behind them.
    var sealed: [UInt8] {
        var copy = self
        copy.uint32(CRC32C.of(bytes))
        return copy.bytes
    }
}

extension ByteReader {
    /// What was `sealed`.
    static func unsealed(_ bytes: [UInt8]) throws(WireError) -> ArraySlice<UInt8> {
        var tail = ByteReader(bytes.suffix(4), now: .zero)
        guard try tail.uint32() == CRC32C.of(Array(bytes.dropLast(4))) else { throw .invalid("checksum") }
        return bytes.dropLast(4)
    }
}
