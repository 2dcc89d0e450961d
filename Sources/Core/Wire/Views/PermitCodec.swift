public import ApusPrimitives
public import ApusViews

// Encodes the messages with which a node requests and receives a permit. A node may start tasks only while it holds a
// permit (rule R3). These messages are small and frequent.
extension Codec {
    public static var permitRequest: Codec<PermitRequest> {
        .record {
            try .init(
                requester: $0.next(\.requester, .memberID), view: $0.next(\.view, .varint),
                number: $0.next(\.number, .varint))
        }
    }

    public static var permitReply: Codec<PermitReply> {
        .record {
            var reply = try PermitReply(
                number: $0.next(\.number, .varint), disk: StoreID($0.next(\.disk.rawValue, .uint64)),
                verdict: $0.next(\.verdict, .permitVerdict))
            reply.supportsSuccession = try $0.field(1, { $0.supportsSuccession ? () : nil }, .none) != nil
            reply.time = try $0.field(2, \.time, .timestamp)
            reply.directory = try $0.field(3, \.directory, .string(upTo: Limits.absolutePathBytes, "data directory"))
            return reply
        }
    }

    private static var permitVerdict: Codec<PermitVerdict> {
        .init { writer, verdict in
            switch verdict {
            case .granted: writer.writeUInt8(1)
            case .withheld: writer.writeUInt8(2)
            case .outdated(let newest):
                writer.writeUInt8(3)
                writer.writeVarint(newest)
            }
        } _: { reader in
            switch try reader.readUInt8() {
            case 1: .granted
            case 2: .withheld
            case 3: .outdated(newest: try reader.readVarint())
            default: throw WireError.invalid("verdict about a permit")
            }
        }
    }
}

extension Limits {
    /// `PATH_MAX`, so that the path of every directory that a node can open fits.
    static let absolutePathBytes = 4096
}
