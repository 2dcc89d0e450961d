import ApusPrimitives
public import ApusViews

// The permit to start tasks (rule R3): small and frequent.

extension ByteWriter {
    public mutating func permitRequest(_ value: PermitRequest) {
        nodeID(value.asker)
        varint(value.view)
        varint(value.number)
    }

    public mutating func permitReply(_ value: PermitReply) {
        varint(value.number)
        uint64(value.disk.rawValue)
        switch value.verdict {
        case .granted: uint8(1)
        case .withheld: uint8(2)
        case .outdated(let newest):
            uint8(3)
            varint(newest)
        }
        if value.knowsSuccessions { field(1) { _ in } }  // Dropped: no error comes here.
        field(2, value.time) { $0.timestamp($1) }
    }
}

extension ByteReader {
    public mutating func permitRequest() throws(WireError) -> PermitRequest {
        PermitRequest(asker: try memberID(), view: try varint(), number: try varint())
    }

    /// The last value of its message.
    public mutating func permitReply() throws(WireError) -> PermitReply {
        var reply = PermitReply(number: try varint(), disk: StoreID(try uint64()), verdict: try verdict())
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.knowsSuccessions = true
            case 2: reply.time = try reader.timestamp()
            default: return false
            }
            return true
        }
        return reply
    }

    private mutating func verdict() throws(WireError) -> PermitVerdict {
        switch try uint8() {
        case 1: .granted
        case 2: .withheld
        case 3: .outdated(newest: try varint())
        default: throw .invalid("verdict about a permit")
        }
    }
}
