public import ApusPrimitives
public import ApusViews

// Encodes the messages with which a node requests and receives a permit. A node may start tasks only while it holds a
// permit (rule R3). These messages are small and frequent.

extension ByteWriter {
    public mutating func writePermitRequest(_ value: PermitRequest) {
        writeNodeID(value.requester)
        writeVarint(value.view)
        writeVarint(value.number)
    }

    public mutating func writePermitReply(_ value: PermitReply) {
        writeVarint(value.number)
        writeUInt64(value.disk.rawValue)
        switch value.verdict {
        case .granted: writeUInt8(1)
        case .withheld: writeUInt8(2)
        case .outdated(let newest):
            writeUInt8(3)
            writeVarint(newest)
        }
        // Dropped: no error. `_` is the unused writer, because the field has no content.
        if value.supportsSuccession { writeField(1) { _ in } }
        writeField(2, value.time) { $0.writeTimestamp($1) }
        writeField(3, value.directory) { $0.writeString($1) }
    }
}

extension ByteReader {
    public mutating func readPermitRequest() throws(WireError) -> PermitRequest {
        PermitRequest(requester: try readMemberID(), view: try readVarint(), number: try readVarint())
    }

    /// Reads the reply to a node's request for permission to start tasks. The reply must be the last value in its
    /// message, because its optional fields are read until the end of the input.
    public mutating func readPermitReply() throws(WireError) -> PermitReply {
        var reply = PermitReply(
            number: try readVarint(), disk: StoreID(try readUInt64()), verdict: try readPermitVerdict())
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.supportsSuccession = true
            case 2: reply.time = try reader.readTimestamp()
            case 3: reply.directory = try reader.readString(upTo: Limits.absolutePathBytes, "data directory")
            default: return false
            }
            return true
        }
        return reply
    }

    private mutating func readPermitVerdict() throws(WireError) -> PermitVerdict {
        switch try readUInt8() {
        case 1: .granted
        case 2: .withheld
        case 3: .outdated(newest: try readVarint())
        default: throw .invalid("verdict about a permit")
        }
    }
}

extension Limits {
    /// `PATH_MAX`, so that the path of every directory that a node can open fits.
    static let absolutePathBytes = 4096
}
