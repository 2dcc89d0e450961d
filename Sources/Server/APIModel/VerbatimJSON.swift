public import ApusPrimitives
public import ApusService

/// JSON that is kept byte for byte as the client sent it, such as a payload or a result. The bytes must already be
/// validated.
public struct VerbatimJSON: Hashable, FieldValue {
    public static var schema: JSONValue { [:] }

    public let bytes: [UInt8]

    public init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// Decodes and re-encodes the value, because `Decodable` does not expose the original bytes.
    public init(from decoder: any Decoder) throws { bytes = JSONWriter.encodedBytes(of: try JSONValue(from: decoder)) }

    /// Encodes the JSON as a string, because `Encodable` cannot embed bytes. Responses use `write(to:)`.
    public func encode(to encoder: any Encoder) throws { try text.encode(to: encoder) }

    public func write(to json: inout JSONWriter) { json.writeRaw(bytes) }

    public var text: String { String(decoding: bytes, as: UTF8.self) }
}
