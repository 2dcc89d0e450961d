package import Foundation

/// An arbitrary JSON value, in the types that every encoder and decoder supports. `RawJSON` uses it with those that do
/// not belong to Apus.
package enum AnyJSON: Codable, Sendable {
    case null
    case bool(Bool)
    case integer(Int64)
    /// An integer greater than `Int64.max`.
    case unsigned(UInt64)
    case number(Double)
    /// A number that `Double` would round.
    case decimal(Decimal)
    case text(String)
    case array([AnyJSON])
    case object([String: AnyJSON])

    package init(from decoder: any Decoder) throws {
        let value = try decoder.singleValueContainer()
        if value.decodeNil() {
            self = .null
        } else if let bool = value.decodeIfTypeMatches(Bool.self) {
            self = .bool(bool)
        } else if let decimal = Self.decimalBeyondOtherTypes(in: value) {
            self = .decimal(decimal)
        } else if let integer = value.decodeIfTypeMatches(Int64.self) {
            self = .integer(integer)
        } else if let unsigned = value.decodeIfTypeMatches(UInt64.self) {
            self = .unsigned(unsigned)
        } else if let number = value.decodeIfTypeMatches(Double.self) {
            self = .number(number)
        } else if let text = value.decodeIfTypeMatches(String.self) {
            self = .text(text)
        } else if let array = value.decodeIfTypeMatches([AnyJSON].self) {
            self = .array(array)
        } else {
            self = .object(try value.decode([String: AnyJSON].self))
        }
    }

    private static func decimalBeyondOtherTypes(in value: any SingleValueDecodingContainer) -> Decimal? {
        guard let number = value.decodeIfTypeMatches(Double.self), let decimal = value.decodeIfTypeMatches(Decimal.self)
        else { return nil }
        let isInteger = Int64(decimal.description) != nil || UInt64(decimal.description) != nil
        return isInteger || decimal == Decimal(string: "\(number)") ? nil : decimal
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .null: try container.encodeNil()
        case .bool(let bool): try container.encode(bool)
        case .integer(let integer): try container.encode(integer)
        case .unsigned(let unsigned): try container.encode(unsigned)
        case .number(let number): try container.encode(number)
        case .decimal(let decimal): try container.encode(decimal)
        case .text(let text): try container.encode(text)
        case .array(let array): try container.encode(array)
        case .object(let object): try container.encode(object)
        }
    }
}
