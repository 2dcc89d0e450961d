import ApusPrimitives
import Glibc

/// Encodes and decodes groups. A group is the unit that the journal writes and syncs, and holds either records or one
/// marker.
///
/// A group is a 56-byte header followed by the body. Integers are in network byte order.
///
/// | Offset | Bytes | Field |
/// | --- | --- | --- |
/// | 0 | 4 | Magic "APSG" |
/// | 4 | 4 | CRC-32C of the location and the rest of the header |
/// | 8 | 4 | CRC-32C of the body |
/// | 12 | 4 | Body length |
/// | 16 | 4 | Kind |
/// | 20 | 4 | Record count |
/// | 24 | 8 | Watermark segment |
/// | 32 | 8 | Watermark offset |
/// | 40 | 8 | Wall-clock time of the write, in microseconds |
/// | 48 | 8 | Snapshot number of a snapshot marker, otherwise 0 |
///
/// Each record in the body consists of its length (4 bytes), a CRC-32C of the length and the data (4 bytes), and the
/// data.
///
/// The *location* is the store ID, the segment number and the file offset: 24 bytes that are checksummed but not
/// stored. A group is therefore valid only where it was written. A misdirected write, a stale block from an earlier
/// file, or a task payload that contains a group cannot be mistaken for one.
///
/// The *watermark* is the end of the journal at the last sync that had completed when the group was written. All data
/// before it must be intact (see `JournalCheck`).
enum GroupCodec {
    static let headerBytes = 56
    static let recordHeaderBytes = 8
    private static let magic: UInt32 = 0x4150_5347
    /// The maximum size of a record group's body, in bytes. This is enough for one record of the maximum size. Groups
    /// of several records are smaller.
    static let bodyBytes = Limits.journalRecordBytes + recordHeaderBytes

    enum Kind: UInt32 {
        case records = 0
        case snapshotBegin = 1
        case snapshotEnd = 2
        /// A group without records. It is written only so that its header records how far the journal has been synced
        /// to disk.
        case watermark = 3
    }

    struct Header: Equatable {
        var kind: Kind
        var count: Int
        var durable: JournalPosition
        var writtenAt: UInt64
        var snapshot: UInt64
        var bodyLength: Int

        /// Returns the offset of the next group, given that this group starts at `offset`.
        func endOffset(from offset: Int) -> Int { offset + GroupCodec.headerBytes + bodyLength }
    }

    struct Location {
        var store: StoreID
        var segment: UInt64
        /// The file offset at which the buffer starts, if only a part of the file was read.
        var bufferOffset = 0

        fileprivate func initialChecksum(forOffset offset: Int) -> CRC32C {
            var checksum = CRC32C()
            checksum.update(store.rawValue)
            checksum.update(segment)
            checksum.update(UInt64(bufferOffset + offset))
            return checksum
        }
    }

    // MARK: Writing

    static func appendRecord(_ record: [UInt8], to group: inout [UInt8]) {
        var checksum = CRC32C()
        let length = UInt32(record.count)
        checksum.update(length)
        record.withUnsafeBytes { checksum.update($0) }
        group.appendInteger(length)
        group.appendInteger(checksum.value)
        group += record
    }

    /// Fills in the header of `group`, which must start with `headerBytes` placeholder bytes.
    static func fillInHeader(
        of group: inout [UInt8], kind: Kind, recordCount: Int, durablePosition: JournalPosition, writtenAt: UInt64,
        snapshotNumber: UInt64,
        location: Location, offset: Int
    ) {
        let body = group.withUnsafeBytes { CRC32C.checksum(of: $0.slice(headerBytes..<$0.count)) }
        group.overwriteInteger(magic, at: 0)
        group.overwriteInteger(body, at: 8)
        group.overwriteInteger(UInt32(group.count - headerBytes), at: 12)
        group.overwriteInteger(kind.rawValue, at: 16)
        group.overwriteInteger(UInt32(recordCount), at: 20)
        group.overwriteInteger(durablePosition.segment, at: 24)
        group.overwriteInteger(UInt64(durablePosition.offset), at: 32)
        group.overwriteInteger(writtenAt, at: 40)
        group.overwriteInteger(snapshotNumber, at: 48)
        var checksum = location.initialChecksum(forOffset: offset)
        group.withUnsafeBytes { checksum.update($0.slice(8..<headerBytes)) }
        group.overwriteInteger(checksum.value, at: 4)
    }

    // MARK: Reading

    /// The reason why the bytes at a file offset are not an intact record group.
    struct Flaw: Error, Equatable {
        var reason: String
        /// Whether an interrupted (torn) write could have caused this damage.
        var mayBeTornWrite = true
        /// The group's header if only the body is damaged, and otherwise nil.
        var header: Header?
    }

    /// Returns the first offset at or after `offset` that holds the magic number of a group and is followed by enough
    /// bytes for a header. Returns nil if there is none.
    static func offsetOfNextMagicNumber(in file: UnsafeRawBufferPointer, from offset: Int) -> Int? {
        var position = offset
        let end = file.count - headerBytes
        while position <= end, let base = file.baseAddress {
            guard let found = memchr(base + position, Int32(magic >> 24), end - position + 1) else { return nil }
            position = UnsafeRawPointer(found) - base
            if file.integer(at: position) == magic { return position }
            position += 1
        }
        return nil
    }

    /// Validates the group at `offset` and returns its header. Does not check the individual records.
    static func readHeader(
        in file: UnsafeRawBufferPointer, at offset: Int, location: Location, checkingBody: Bool = true
    ) throws(Flaw) -> Header {
        guard file.count - offset >= headerBytes else {
            throw Flaw(reason: "the file ends inside a record group header")
        }
        guard file.integer(at: offset) == magic else { throw Flaw(reason: "expected the start of a record group") }
        var checksum = location.initialChecksum(forOffset: offset)
        checksum.update(file.slice(offset + 8..<offset + headerBytes))
        guard file.integer(at: offset + 4) == checksum.value else {
            throw Flaw(reason: "checksum mismatch in a record group header")
        }
        // The header checksum is valid, so the fields are not corrupt. They may still hold values that this release
        // does not support.
        let length = Int(file.integer(at: offset + 12, as: UInt32.self))
        guard let kind = Kind(rawValue: file.integer(at: offset + 16)) else {
            throw Flaw(reason: "unknown record group type", mayBeTornWrite: false)
        }
        let durable = file.integer(at: offset + 32, as: UInt64.self)
        let header = Header(
            kind: kind, count: Int(file.integer(at: offset + 20, as: UInt32.self)),
            durable: JournalPosition(
                segment: file.integer(at: offset + 24), offset: Int(clamping: durable)),
            writtenAt: file.integer(at: offset + 40), snapshot: file.integer(at: offset + 48), bodyLength: length)
        guard length <= bodyBytes, header.count <= length / recordHeaderBytes,
            header.durable <= JournalPosition(segment: location.segment, offset: location.bufferOffset + offset)
        else {
            throw Flaw(reason: "inconsistent record group header", mayBeTornWrite: false)
        }
        let end = header.endOffset(from: offset)
        guard end <= file.count else { throw Flaw(reason: "the file ends inside a record group", header: header) }
        guard
            !checkingBody
                || CRC32C.checksum(of: file.slice(offset + headerBytes..<end)) == file.integer(at: offset + 8)
        else { throw Flaw(reason: "checksum mismatch in a record group", header: header) }
        return header
    }

    /// Iterates over the records of an intact group.
    struct RecordReader {
        private var position: Int
        private let end: Int
        private var remainingRecords: Int

        init(of header: Header, at offset: Int) {
            position = offset + headerBytes
            end = header.endOffset(from: offset)
            remainingRecords = header.count
        }

        /// Returns the byte range of the next record, or nil after the last record.
        mutating func nextRecordRange(in file: UnsafeRawBufferPointer) throws(Flaw) -> Range<Int>? {
            guard remainingRecords > 0 else {
                guard position == end else { throw Self.lengthMismatch }
                return nil
            }
            guard end - position >= recordHeaderBytes else { throw Self.lengthMismatch }
            let length = Int(file.integer(at: position, as: UInt32.self))
            guard length <= end - position - recordHeaderBytes else { throw Self.lengthMismatch }
            let range = position + recordHeaderBytes..<position + recordHeaderBytes + length
            var checksum = CRC32C()
            checksum.update(file.slice(position..<position + 4))
            checksum.update(file.slice(range))
            guard file.integer(at: position + 4) == checksum.value else {
                throw Flaw(
                    reason: "checksum mismatch in a record, although the checksum of its group is valid",
                    mayBeTornWrite: false)
            }
            position = range.upperBound
            remainingRecords -= 1
            return range
        }

        private static let lengthMismatch = Flaw(
            reason: "the record lengths do not add up to the length of their group", mayBeTornWrite: false)
    }
}
