import ApusPrimitives
public import ApusViews

/// The reason why the `view` file of a data directory cannot be read. The file holds the node's votes, and continuing
/// with an empty record could break consensus, so the node needs an intact copy.
public enum VoterRecordError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The file is empty, or does not start with the magic number.
    case notARecord
    /// A later release of Apus wrote the file.
    case unknownVersion(UInt8)
    /// The file's size does not match the length in its header.
    case torn(expectedBytes: Int, foundBytes: Int)
    case wrongChecksum
    /// The checksum matches but the content is invalid, which indicates a bug in the program that wrote the file.
    case invalid(String)

    public var description: String {
        switch self {
        case .notARecord: "the file `view` was not written by Apus"
        case .unknownVersion(let version):
            "the file `view` has format \(version), but this version of Apus supports formats up to \(Format.current); upgrade Apus"
        case .torn(let expected, let found): "the file `view` has \(found) bytes instead of \(expected)"
        case .wrongChecksum: "the file `view` is corrupt"
        case .invalid(let what):
            "the file `view` is invalid (\(what)); run the version of Apus that wrote it, or a newer one"
        }
    }
}

/// Encodes the `view` file: an 8-byte magic number, a 1-byte version, a 4-byte content length, the content, and an
/// 8-byte FNV-1a checksum of all preceding bytes. Every version must keep this layout, because only the checksum
/// distinguishes a later version from a damaged version number.
extension VoterRecord {
    private static let magic: [UInt8] = Array("apusview".utf8)
    private static let headerBytes = 13
    private static let checksumBytes = 8

    public func encodedFileContents() -> [UInt8] {
        var writer = ByteWriter()
        for byte in Self.magic { writer.writeUInt8(byte) }
        writer.writeUInt8(UInt8(Format.current))
        let lengthAt = writer.bytes.count
        writer.writeUInt32(0)
        writer.writeUInt64(generation.rawValue)
        writer.writeOptional(view) { $0.writeView($1) }
        writer.writeOptional(promised) { $0.writeBallot($1) }
        writer.writeOptional(accepted) { $0.writeAcceptedView($1) }
        writer.overwriteUInt32(UInt32(writer.bytes.count - Self.headerBytes), atOffset: lengthAt)
        writer.writeUInt64(Self.checksum(of: writer.bytes[...]))
        return writer.bytes
    }

    /// Decodes a `view` file. Throws unless the file is a complete record, and never falls back to an empty record.
    public init(fileBytes bytes: [UInt8]) throws(VoterRecordError) {
        guard bytes.starts(with: Self.magic) else { throw .notARecord }
        guard bytes.count >= Self.headerBytes + Self.checksumBytes else {
            throw .torn(expectedBytes: Self.headerBytes + Self.checksumBytes, foundBytes: bytes.count)
        }
        let contentEnd = bytes.count - Self.checksumBytes
        let length = Self.decodeBigEndian(bytes[(Self.magic.count + 1)..<Self.headerBytes])
        let expected = Self.headerBytes + Int(truncatingIfNeeded: length) + Self.checksumBytes
        guard bytes.count == expected else { throw .torn(expectedBytes: expected, foundBytes: bytes.count) }
        guard Self.decodeBigEndian(bytes[contentEnd...]) == Self.checksum(of: bytes[..<contentEnd]) else {
            throw .wrongChecksum
        }
        let format = UInt16(bytes[Self.magic.count])
        guard (Format.first...Format.current).contains(format) else { throw .unknownVersion(bytes[Self.magic.count]) }
        do throws(WireError) {
            var reader = ByteReader(bytes[Self.headerBytes..<contentEnd], now: .zero, format: format)
            self.init(
                generation: try reader.readGeneration(),
                view: try reader.readOptional { (reader) throws(WireError) in try reader.readView() },
                promised: try reader.readOptional { (reader) throws(WireError) in try reader.readBallot() },
                accepted: try reader.readOptionalAcceptedView())
            try reader.skipFieldsAndRequireEnd()
        } catch {
            throw .invalid("\(error)")
        }
    }

    private static func decodeBigEndian(_ bytes: ArraySlice<UInt8>) -> UInt64 {
        bytes.reduce(0) { $0 << 8 | UInt64($1) }
    }

    private static func checksum(of bytes: ArraySlice<UInt8>) -> UInt64 {
        bytes.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x0000_0100_0000_01B3 }
    }
}
