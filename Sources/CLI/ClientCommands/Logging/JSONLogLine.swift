import ApusPrimitives
import ApusService
import Logging

/// A log event of a node, formatted as one line of JSON.
struct JSONLogLine {
    /// The line, including its trailing newline.
    let text: String

    /// The maximum encoded size of each value. Log collectors truncate or reject very long lines.
    static let maxValueBytes = 4096

    /// The keys that every line starts with. `commonKeys` follow them, in order, if they are present.
    private static let requiredKeys = ["time", "level", "message", "node"]
    static let commonKeys = ["task", "queue", "peer", "view", "trace_id", "span_id"]

    init(
        at time: Timestamp, _ level: Logger.Level, _ message: String, node: NodeName, _ metadata: Logger.Metadata
    ) {
        var values: [String: String] = [:]
        for (key, value) in metadata { values[key] = "\(value)" }
        // The `node` key is reserved for the node that writes the log. If the metadata has its own `node` value, that
        // value is logged under `peer` instead.
        if values["peer"] == nil { values["peer"] = values.removeValue(forKey: "node") }
        for key in Self.requiredKeys {
            if let value = values.removeValue(forKey: key) { values[key + "_"] = value }
        }
        var members = [
            ("time", time.rfc3339), ("level", level.rawValue), ("message", message), ("node", node.rawValue),
        ]
        for key in Self.commonKeys { if let value = values.removeValue(forKey: key) { members.append((key, value)) } }
        members += values.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
        var json = JSONWriter()
        json.writeObject(
            members.map { (key: Self.truncatedToValueLimit($0.0), value: Self.truncatedToValueLimit($0.1)) })
        text = escapeControlCharacters(json: String(decoding: json.bytes, as: UTF8.self)) + "\n"
    }

    /// Truncates text with an ellipsis so that its JSON encoding fits in `maxValueBytes`.
    static func truncatedToValueLimit(_ text: String) -> String {
        // Short text always fits, because JSON escaping expands a byte to at most six bytes.
        if text.utf8.count <= maxValueBytes / 6 { return text }
        var bytes = 0
        /// The last position that leaves space for the ellipsis.
        var truncationIndex = text.unicodeScalars.startIndex
        for index in text.unicodeScalars.indices {
            bytes += encodedLength(of: text.unicodeScalars[index])
            if bytes > maxValueBytes { return String(text.unicodeScalars[..<truncationIndex]) + "…" }
            if bytes <= maxValueBytes - 3 { truncationIndex = text.unicodeScalars.index(after: index) }
        }
        return text
    }

    /// Returns the number of bytes that a scalar occupies in a JSON string.
    private static func encodedLength(of scalar: Unicode.Scalar) -> Int {
        switch scalar {
        case "\"", "\\", "\u{08}", "\t", "\n", "\u{0C}", "\r": 2
        default: ControlCharacters.isControlCharacter(scalar) ? 6 : UTF8.width(scalar)
        }
    }
}
