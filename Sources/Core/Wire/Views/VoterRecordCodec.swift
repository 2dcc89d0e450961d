import ApusPrimitives
public import ApusViews

/// Why the file `view` of a data directory is refused. It holds votes: to go on with an empty record in its place could
/// break agreement, so the node must not start with it.
public enum VoterRecordError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The file does not begin as it should, or is empty.
    case notARecord
    /// A later version of the program wrote it.
    case unknownVersion(UInt8)
    /// The file is shorter or longer than it says.
    case torn(expectedBytes: Int, foundBytes: Int)
    case wrongChecksum
    /// The checksum is right, and the content makes no sense: a defect of the program that wrote it.
    case invalid(String)

    public var description: String {
        let advice =
            "restore it, or start as a new node with an empty data directory (this node's replicas and vote are then lost)"
        return switch self {
        case .notARecord: "the file `view` was not written by Apus; \(advice)"
        case .unknownVersion(let version):
            "the file `view` has format \(version), but this version of Apus supports formats up to \(Format.current); upgrade Apus"
        case .torn(let expected, let found): "the file `view` has \(found) bytes instead of \(expected); \(advice)"
        case .wrongChecksum: "the file `view` is corrupt; \(advice)"
        case .invalid(let what): "the file `view` is invalid (\(what)); \(advice)"
        }
    }
}

/// The format: 8 bytes of magic, 1 of version, 4 of length of the content, the content, 8 of FNV-1a over all before.
extension VoterRecord {
    private static let magic: [UInt8] = Array("apusview".utf8)
    private static let headerBytes = 13
    private static let checksumBytes = 8

    public func fileBytes() -> [UInt8] {
        var writer = ByteWriter()
        for byte in Self.magic { writer.writeUInt8(byte) }
        writer.writeUInt8(UInt8(Format.current))
        let lengthAt = writer.bytes.count
        writer.writeUInt32(0)
        writer.writeUInt64(generation.rawValue)
        writer.writeOptional(view) { $0.writeView($1) }
        writer.writeOptional(promised) { $0.writeBallot($1) }
        writer.writeOptional(accepted) { $0.writeAcceptedView($1) }
        writer.patch(uint32: UInt32(writer.bytes.count - Self.headerBytes), at: lengthAt)
        writer.writeUInt64(Self.checksum(writer.bytes[...]))
        return writer.bytes
    }

    /// Throws for everything but a whole record: there is no such thing as a silently empty one.
    public init(fileBytes bytes: [UInt8]) throws(VoterRecordError) {
        guard bytes.starts(with: Self.magic) else { throw .notARecord }
        guard bytes.count >= Self.headerBytes + Self.checksumBytes else {
            throw .torn(expectedBytes: Self.headerBytes + Self.checksumBytes, foundBytes: bytes.count)
        }
        let format = UInt16(bytes[Self.magic.count])
        guard (Format.first...Format.current).contains(format) else { throw .unknownVersion(bytes[Self.magic.count]) }
        let contentEnd = bytes.count - Self.checksumBytes
        let length = Self.decodeBigEndian(bytes[(Self.magic.count + 1)..<Self.headerBytes])
        let expected = Self.headerBytes + Int(truncatingIfNeeded: length) + Self.checksumBytes
        guard bytes.count == expected else { throw .torn(expectedBytes: expected, foundBytes: bytes.count) }
        guard Self.decodeBigEndian(bytes[contentEnd...]) == Self.checksum(bytes[..<contentEnd]) else {
            throw .wrongChecksum
        }
        do throws(WireError) {
            var reader = ByteReader(bytes[Self.headerBytes..<contentEnd], now: .zero, format: format)
            self.init(
                generation: try reader.readGeneration(),
                view: try reader.readOptional { (reader) throws(WireError) in try reader.readView() },
                promised: try reader.readOptional { (reader) throws(WireError) in try reader.readBallot() },
                accepted: try reader.readOptional { (reader) throws(WireError) in try reader.readAcceptedView() })
            try reader.finish()
        } catch {
            throw .invalid("\(error)")
        }
    }

    private static func decodeBigEndian(_ bytes: ArraySlice<UInt8>) -> UInt64 {
        bytes.reduce(0) { $0 << 8 | UInt64($1) }
    }

    private static func checksum(_ bytes: ArraySlice<UInt8>) -> UInt64 {
        bytes.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x0000_0100_0000_01B3 }
    }
}
