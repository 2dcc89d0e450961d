import ApusPrimitives

/// The first 128 bytes of a segment file.
///
/// | Offset | Bytes | Field |
/// | --- | --- | --- |
/// | 0 | 8 | Magic "APUSJRNL" |
/// | 8 | 2 | Format version |
/// | 10 | 1 | Length of the node name |
/// | 11 | 1 | Zero |
/// | 12 | 8 | Store ID |
/// | 20 | 8 | Segment number |
/// | 28 | 8 | Wall-clock time of creation, in microseconds |
/// | 36 | 63 | Node name, padded with zeros |
/// | 99 | 25 | Zeros |
/// | 124 | 4 | CRC-32C of all preceding bytes |
///
/// The header's size and the offsets of the magic, version and checksum are the same in every version, so a newer
/// format can be distinguished from corruption. The header is synced before the first group is written, so a file of at
/// most this length contains no data.
struct SegmentHeader: Equatable {
    static let bytes = 128
    private static let magic: UInt64 = 0x4150_5553_4A52_4E4C
    private static let nameOffset = 36
    private static let checksumOffset = 124

    var owner: StoreHolder
    var number: UInt64
    var createdAt: UInt64
    /// The format version of the segment's records (see `Format`).
    var format = Format.current

    enum Flaw: Error, Equatable {
        case damaged(String)
        case unsupportedVersion(version: Int)
    }

    func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(Self.bytes)
        bytes.appendInteger(Self.magic)
        bytes.appendInteger(format)
        let name = Array(owner.name.rawValue.utf8)
        bytes.append(UInt8(name.count))
        bytes.append(0)
        bytes.appendInteger(owner.store.rawValue)
        bytes.appendInteger(number)
        bytes.appendInteger(createdAt)
        bytes += name
        bytes += [UInt8](repeating: 0, count: Self.checksumOffset - bytes.count)
        bytes.appendInteger(bytes.withUnsafeBytes { CRC32C.checksum(of: $0) })
        return bytes
    }

    /// Decodes and validates the header at the start of a segment file.
    ///
    /// - Parameter number: The segment number from the file name, which the header must match.
    init(_ file: UnsafeRawBufferPointer, number: UInt64) throws(Flaw) {
        guard file.count >= Self.bytes else {
            throw .damaged("the segment header is truncated after \(file.count) bytes")
        }
        guard file.integer(at: 0) == Self.magic else { throw .damaged("the file does not start with a journal header") }
        guard file.integer(at: Self.checksumOffset) == CRC32C.checksum(of: file.slice(0..<Self.checksumOffset)) else {
            throw .damaged("checksum mismatch in the segment header")
        }
        format = file.integer(at: 8, as: UInt16.self)
        guard format <= Format.current else { throw .unsupportedVersion(version: Int(format)) }
        let length = Int(file[10])
        guard length <= Limits.nameBytes,
            let text = String(
                validating: file.slice(Self.nameOffset..<Self.nameOffset + length), as: UTF8.self),
            let name = NodeName(text)
        else { throw .damaged("the segment header has no valid node name") }
        owner = StoreHolder(name: name, store: StoreID(file.integer(at: 12)))
        self.number = file.integer(at: 20)
        createdAt = file.integer(at: 28)
        guard self.number == number else {
            throw .damaged("the header identifies the file as segment \(SegmentName.fileName(for: self.number))")
        }
    }

    init(owner: StoreHolder, number: UInt64, createdAt: UInt64) {
        self.owner = owner
        self.number = number
        self.createdAt = createdAt
    }
}
