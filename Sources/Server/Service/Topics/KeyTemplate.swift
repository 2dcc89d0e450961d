import ApusPrimitives

/// An ordering, fairness or deduplication key that may contain placeholders, such as `account-{{payload.id}}`.
public struct KeyTemplate: Sendable {
    public enum Failure: Error, Hashable, Sendable {
        case missingValue(path: String)
        case invalidLength(maxBytes: Int)
        /// The result is an ordering key that only Apus itself may use.
        case reserved
    }

    private let key: String

    public init(_ key: String) { self.key = key }

    /// The key as a JSON template, or nil if it cannot have placeholders. A space is prepended, because a string that is
    /// just one placeholder would render as the value itself, which may have any JSON type.
    private var template: PayloadTemplate? {
        key.utf8.contains(UInt8(ascii: "{")) ? PayloadTemplate(JSONWriter.encodedBytes(of: " " + key)) : nil
    }

    public var placeholderPaths: [String] { template?.placeholderPaths ?? [] }

    /// Whether the key refers to a payload or a topic. Any other ordering or fairness key is literal text, even if it has
    /// braces.
    public var hasKnownPlaceholder: Bool { placeholderPaths.contains(where: TopicMessage.isPlaceholder) }

    /// Returns the key with its placeholders replaced. `topic` is nil unless `payload` is that of a message.
    func rendered(payload: [UInt8], topic: String? = nil, maxBytes: Int) throws(Failure) -> String {
        guard let template else { return key }
        // The limit leaves room for JSON escapes.
        let json = try template.rendered(maxBytes: 8 * maxBytes) {
            (path: String) throws(Failure) -> ArraySlice<UInt8>? in
            // With null as a value, all requests that lack one would share a key.
            guard let value = PayloadTemplate.value(atPath: path, payload: payload, topic: topic),
                !value.elementsEqual("null".utf8)
            else {
                throw Failure.missingValue(path: path)
            }
            return value
        }
        var parser = JSONPullParser(json ?? [])
        // Dropped: the parse error. It means that the key was too long, which the guard reports.
        guard let text = try? parser.readString(), (2...maxBytes + 1).contains(text.utf8.count) else {
            throw .invalidLength(maxBytes: maxBytes)
        }
        return String(decoding: text.utf8.dropFirst(), as: UTF8.self)
    }
}
