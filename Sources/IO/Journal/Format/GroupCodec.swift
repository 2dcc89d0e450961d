import ApusPrimitives
import Glibc

/// What is written at once, and synced at once: records, or one mark.
///
/// A header of 56 bytes, integers in network byte order, then the body:
///
///     0  magic "APSG"            4  CRC-32C of the place and of all after it in the header: 4
///     8  CRC-32C of the body: 4  12 length of the body: 4     16 kind: 4         20 count of records: 4
///     24 durable before it: segment 8, offset 8               40 wall clock when it was written, in us: 8
///     48 number of the snapshot that a mark is of, otherwise 0: 8
///
/// A record in the body: its length 4, CRC-32C of the length and the bytes 4, the bytes.
///
/// *The place* is (store id, segment number, offset in the file), 24 bytes that are not stored: a group is intact only
/// where it was written, so one that a disk put elsewhere, that an earlier file left in its blocks, or that a task
/// carries as its payload is none.
///
/// *Durable before it* is the journal's end at the last sync that had returned when the group was written. All before
/// that must be there: see `JournalCheck`.
enum GroupCodec {
    static let headerBytes = 56
    static let recordHeaderBytes = 8
    private static let magic: UInt32 = 0x4150_5347
    /// One record of the greatest size, or a group of several.
    static let bodyBytes = Limits.journalRecordBytes + recordHeaderBytes

    enum Kind: UInt32 {
        case records = 0
        case snapshotBegin = 1
        case snapshotEnd = 2
        /// Nothing, but for naming what is durable.
        case watermark = 3
    }

    struct Header: Equatable {
        var kind: Kind
        var count: Int
        var durable: JournalPosition
        var writtenAt: UInt64
        var snapshot: UInt64
        var bodyLength: Int

        /// Where the next group begins, if this one is at `offset`.
        func endOffset(from offset: Int) -> Int { offset + GroupCodec.headerBytes + bodyLength }
    }

    struct Location {
        var store: StoreID
        var segment: UInt64

        fileprivate func initialChecksum(_ offset: Int) -> CRC32C {
            var checksum = CRC32C()
            checksum.update(store.rawValue)
            checksum.update(segment)
            checksum.update(UInt64(offset))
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

    /// Fills in the header of `group`, for which it has kept the room.
    static func finalize(
        _ group: inout [UInt8], kind: Kind, count: Int, durable: JournalPosition, writtenAt: UInt64, snapshot: UInt64,
        location: Location, offset: Int
    ) {
        let body = group.withUnsafeBytes { CRC32C.checksum(of: $0.slice(headerBytes..<$0.count)) }
        group.overwrite(magic, at: 0)
        group.overwrite(body, at: 8)
        group.overwrite(UInt32(group.count - headerBytes), at: 12)
        group.overwrite(kind.rawValue, at: 16)
        group.overwrite(UInt32(count), at: 20)
        group.overwrite(durable.segment, at: 24)
        group.overwrite(UInt64(durable.offset), at: 32)
        group.overwrite(writtenAt, at: 40)
        group.overwrite(snapshot, at: 48)
        var checksum = location.initialChecksum(offset)
        group.withUnsafeBytes { checksum.update($0.slice(8..<headerBytes)) }
        group.overwrite(checksum.value, at: 4)
    }

    // MARK: Reading

    /// Why there is no intact group at an offset.
    struct Flaw: Error, Equatable {
        var reason: String
        /// Whether a write that was cut short can look like this.
        var mayBeTornWrite = true
        /// What the header says, if at least that is intact.
        var header: Header?
    }

    /// Where the magic of a group is next, with room for a header.
    static func nextMagicOffset(_ file: UnsafeRawBufferPointer, from offset: Int) -> Int? {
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

    /// The header of an intact group. The records are not looked at.
    static func readHeader(
        _ file: UnsafeRawBufferPointer, at offset: Int, location: Location, checkingBody: Bool = true
    ) throws(Flaw) -> Header {
        guard file.count - offset >= headerBytes else {
            throw Flaw(reason: "the file ends inside a record group header")
        }
        guard file.integer(at: offset) == magic else { throw Flaw(reason: "expected the start of a record group") }
        var checksum = location.initialChecksum(offset)
        checksum.update(file.slice(offset + 8..<offset + headerBytes))
        guard file.integer(at: offset + 4) == checksum.value else {
            throw Flaw(reason: "checksum mismatch in a record group header")
        }
        // From here on the header is what was written: the fields can be trusted, but not that this version knows them.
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
            header.durable <= JournalPosition(segment: location.segment, offset: offset)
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

    /// Reads the records of an intact group one after the other.
    struct RecordReader {
        private var position: Int
        private let end: Int
        private var remainingRecords: Int

        init(of header: Header, at offset: Int) {
            position = offset + headerBytes
            end = header.endOffset(from: offset)
            remainingRecords = header.count
        }

        /// Where the next record's bytes are; nil after the last.
        mutating func next(in file: UnsafeRawBufferPointer) throws(Flaw) -> Range<Int>? {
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
