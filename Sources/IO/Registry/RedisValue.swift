import ApusCHiredis
import ApusPrimitives

/// A reply from Redis.
enum RedisValue: Hashable, Sendable {
    case null
    case integer(Int64)
    /// A status reply, such as `OK`, or a bulk string.
    case bytes([UInt8])
    case error(String)
    case array([RedisValue])

    /// Converts a hiredis reply, or returns nil if its type is unsupported.
    init?(_ reply: redisReply) {
        switch reply.type {
        case REDIS_REPLY_NIL: self = .null
        case REDIS_REPLY_INTEGER: self = .integer(reply.integer)
        case REDIS_REPLY_STATUS, REDIS_REPLY_STRING: self = .bytes(Self.bytes(of: reply))
        case REDIS_REPLY_ERROR:
            self = .error(String(decoding: Self.bytes(of: reply).prefix(Limits.registryErrorBytes), as: UTF8.self))
        case REDIS_REPLY_ARRAY:
            var elements: [RedisValue] = []
            // `Limits.registryReplyDepth` bounds this recursion.
            for index in 0..<reply.elements {
                guard let element = reply.element[index], let value = RedisValue(element.pointee) else { return nil }
                elements.append(value)
            }
            self = .array(elements)
        default: return nil
        }
    }

    private static func bytes(of reply: redisReply) -> [UInt8] {
        Array(UnsafeRawBufferPointer(start: reply.str, count: Int(reply.len)))
    }

    var isOK: Bool { if case .bytes(let bytes) = self { bytes.elementsEqual("OK".utf8) } else { false } }

    /// A description of the value's type for error messages. Only an error reply includes its contents.
    var kind: String {
        switch self {
        case .null: "nothing"
        case .integer: "a number"
        case .bytes: "a string"
        case .error(let text): "the error \"\(text)\""
        case .array: "a list"
        }
    }
}

/// One argument of a Redis command.
enum RedisPart: ExpressibleByStringLiteral, Sendable {
    case text(String)
    case bytes([UInt8])

    init(stringLiteral text: String) { self = .text(text) }

    var count: Int {
        switch self {
        case .text(let text): text.utf8.count
        case .bytes(let bytes): bytes.count
        }
    }
}

/// Encodes commands in the Redis protocol (RESP), as arrays of bulk strings.
enum RedisCommand {
    static func append(_ parts: [RedisPart], to bytes: inout [UInt8]) {
        appendRESPHeader(typePrefix: "*", count: parts.count, to: &bytes)
        for part in parts {
            appendRESPHeader(typePrefix: "$", count: part.count, to: &bytes)
            switch part {
            case .text(var text): text.withUTF8 { bytes += $0 }
            case .bytes(let content): bytes += content
            }
            bytes.append(0x0D)
            bytes.append(0x0A)
        }
    }

    private static func appendRESPHeader(typePrefix kind: Unicode.Scalar, count: Int, to bytes: inout [UInt8]) {
        bytes.append(UInt8(ascii: kind))
        bytes.appendDigits(of: UInt64(count))
        bytes.append(0x0D)
        bytes.append(0x0A)
    }
}
