public import Foundation

/// A JSON value of any type, kept as its exact text.
///
/// Use it in a payload, result, signal, checkpoint or step for data that you only pass on, or for a number that no
/// Swift type can hold. Apus neither rounds its numbers nor reorders its members.
///
///     struct Forward: TaskParameters {
///         static let taskType = "forward"
///         var event: RawJSON
///     }
///
/// Encoders and decoders other than those of Apus see an ordinary value, with numbers of up to 38 digits.
public struct RawJSON: Hashable, Sendable, CustomStringConvertible {
    /// The JSON text as UTF-8.
    public let data: Data

    /// The JSON text.
    public var description: String { String(decoding: data, as: UTF8.self) }

    /// The value `null`.
    public static let null = RawJSON(unchecked: Data("null".utf8))

    /// Creates a value from JSON text.
    ///
    /// - Throws: `DecodingError` if the text is not exactly one JSON value.
    public init(_ text: String) throws { try self.init(validating: Data(text.utf8)) }

    /// Creates a value from JSON text in UTF-8.
    ///
    /// - Throws: `DecodingError` if the text is not exactly one JSON value.
    public init(validating data: Data) throws { self = Self(unchecked: data).part(at: try JSONScanner.validate(data)) }

    /// Encodes a value, with dates as RFC 3339 strings.
    public init(encoding value: some Encodable) throws { data = try JSON.encode(value, hasTextDates: true) }

    /// Wraps text that an encoder or a node has produced.
    package init(unchecked data: Data) { self.data = data }

    /// Decodes the value.
    public func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try JSON.decode(type, from: data) }
}

extension RawJSON: Codable {
    /// Reads a value of any type.
    public init(from decoder: any Decoder) throws {
        let source = decoder.userInfo[RawJSONSource.key] as? RawJSONSource
        self = try source?.value(at: decoder.codingPath) ?? RawJSON(encoding: AnyJSON(from: decoder))
    }

    /// Writes the value.
    public func encode(to encoder: any Encoder) throws {
        guard let placeholders = encoder.userInfo[RawJSONPlaceholders.key] as? RawJSONPlaceholders else {
            return try decode(AnyJSON.self).encode(to: encoder)
        }
        var container = encoder.singleValueContainer()
        try container.encode(placeholders.add(self))
    }
}

/// Reads and builds arrays and objects without converting their children.
extension RawJSON {
    package typealias Member = (name: String, value: RawJSON)

    /// Nil if the value is not an object.
    package var members: [Member]? {
        guard firstByte == UInt8(ascii: "{") else { return nil }
        return JSONScanner.children(in: data)?.map { (name(of: $0) ?? "", part(at: $0.value)) }
    }

    /// Nil if the value is not an array.
    package var elements: [RawJSON]? {
        guard firstByte == UInt8(ascii: "[") else { return nil }
        return JSONScanner.children(in: data)?.map { part(at: $0.value) }
    }

    /// Nil if the value is not a string.
    package var string: String? {
        firstByte == UInt8(ascii: "\"") ? JSONScanner.name(at: 0..<data.count, in: data) : nil
    }

    /// The first member with this name.
    package subscript(name: String) -> RawJSON? { members?[name] }

    package static func array(_ elements: [RawJSON]) -> RawJSON {
        RawJSON(unchecked: .jsonArray(of: elements.map(\.data)))
    }

    static func object(_ members: [Member]) throws -> RawJSON {
        let texts = try members.map { try JSON.encode($0.name) + Data(":".utf8) + $0.value.data }
        return RawJSON(unchecked: Data("{".utf8) + Data.jsonArray(of: texts).dropFirst().dropLast() + Data("}".utf8))
    }

    /// Replaces each element or member's value, and keeps all other bytes. Returns any other value unchanged.
    func mapChildren(_ transform: (_ name: String?, _ value: RawJSON) throws -> RawJSON) rethrows -> RawJSON {
        var (result, copied) = (Data(), 0)
        for child in JSONScanner.children(in: data) ?? [] {
            result += part(at: copied..<child.value.lowerBound).data
            result += try transform(name(of: child), part(at: child.value)).data
            copied = child.value.upperBound
        }
        return RawJSON(unchecked: result + data.dropFirst(copied))
    }

    /// Copies the bytes, so that a small part does not keep a large response in memory.
    func part(at range: Range<Int>) -> RawJSON {
        RawJSON(unchecked: data.withUnsafeBytes { Data(UnsafeRawBufferPointer(rebasing: $0[range])) })
    }

    private var firstByte: UInt8? { data.withUnsafeBytes { $0.first { $0 > 0x20 } } }

    private func name(of child: JSONScanner.Child) -> String? { child.name.map { JSONScanner.name(at: $0, in: data) } }
}

extension [RawJSON.Member] {
    package subscript(name: String) -> RawJSON? { first { $0.name == name }?.value }
}
