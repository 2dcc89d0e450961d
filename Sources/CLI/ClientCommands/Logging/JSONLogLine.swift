import ApusAPIModel
import ApusPrimitives
import ApusService
import Logging

/// One event of a node's log as one line of JSON.
struct JSONLogLine {
    /// With its end.
    let text: String

    /// Of every value, as it stands between its quotes: collectors cut or refuse lines of any length.
    static let maxValueBytes = 4096

    /// What every line has, and then what many have, in this order.
    private static let requiredKeys = ["time", "level", "message", "node"]
    static let commonKeys = ["task", "queue", "peer", "view", "trace_id", "span_id"]

    init(
        at time: Timestamp, _ level: Logger.Level, _ message: String, node: NodeName, _ metadata: Logger.Metadata
    ) {
        var values: [String: String] = [:]
        for (key, value) in metadata { values[key] = "\(value)" }
        // The event is of this node. Another one that it speaks of is a peer.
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
        json.writeObject(members.map { (key: Self.truncated($0.0), value: Self.truncated($0.1)) })
        text = escapeControlCharacters(json: String(decoding: json.bytes, as: UTF8.self)) + "\n"
    }

    /// As much of the text as fits, with an ellipsis for what does not.
    static func truncated(_ text: String) -> String {
        // Six bytes is the longest that one is written as.
        if text.utf8.count <= maxValueBytes / 6 { return text }
        var bytes = 0
        /// Where the text is cut if it turns out to be too long: there is room for the ellipsis then.
        var truncationIndex = text.unicodeScalars.startIndex
        for index in text.unicodeScalars.indices {
            bytes += encodedLength(of: text.unicodeScalars[index])
            if bytes > maxValueBytes { return String(text.unicodeScalars[..<truncationIndex]) + "…" }
            if bytes <= maxValueBytes - 3 { truncationIndex = text.unicodeScalars.index(after: index) }
        }
        return text
    }

    /// How many bytes it takes in a JSON string.
    private static func encodedLength(of scalar: Unicode.Scalar) -> Int {
        switch scalar {
        case "\"", "\\", "\u{08}", "\t", "\n", "\u{0C}", "\r": 2
        default: ControlCharacters.contains(scalar) ? 6 : UTF8.width(scalar)
        }
    }
}
