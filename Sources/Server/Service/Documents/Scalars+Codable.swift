public import ApusPrimitives

extension TaskID: Codable {
    public func encode(to encoder: any Encoder) throws { try description.encode(to: encoder) }

    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        let text = try container.decode(String.self)
        guard let id = TaskID(text) else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "\"\(text)\" is not a UUID")
        }
        self = id
    }
}

extension Timestamp: Codable {
    public func encode(to encoder: any Encoder) throws { try rfc3339.encode(to: encoder) }

    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        let text = try container.decode(String.self)
        guard let timestamp = Timestamp(rfc3339: text) else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "\"\(text)\" is not RFC 3339")
        }
        self = timestamp
    }
}
