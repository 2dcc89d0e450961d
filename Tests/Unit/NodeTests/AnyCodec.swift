import ApusPeers
import ApusPrimitives
import ApusWire

@testable import ApusNodeCore

/// A `Codec` whose value type is hidden, so that a test can treat all messages alike.
struct AnyCodec: Sendable {
    /// The message's tag number and direction, such as `6-request`.
    let name: String
    let read: @Sendable (inout ByteReader) throws -> Any
    /// Decodes a whole frame body, and returns the value with its encoding.
    let reencode: @Sendable ([UInt8]) throws -> (value: Any, bytes: [UInt8])

    init<Value>(_ codec: Codec<Value>, _ tag: MessageTag, _ direction: String) {
        name = "\(tag.rawValue)-\(direction)"
        read = { try codec.read(&$0) }
        reencode = { bytes in
            let value = try codec.decode(Frame(tag.rawValue, bytes), at: .zero)
            return (value, codec.encode(tag, value, at: .zero).body)
        }
    }

    /// The request and reply codecs of all messages between nodes.
    static let all: [AnyCodec] = CallTable.rows.flatMap { ($0.call as? any AnyCall)?.codecs ?? [] }
}

private protocol AnyCall { var codecs: [AnyCodec] { get } }

extension Call: AnyCall {
    fileprivate var codecs: [AnyCodec] { [AnyCodec(request, tag, "request"), AnyCodec(reply, tag, "reply")] }
}
