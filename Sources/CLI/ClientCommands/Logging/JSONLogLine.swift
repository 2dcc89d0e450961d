import ApusAPIModel
import ApusPrimitives
import ApusService
import Logging

/// One event of a node's log as one line of JSON.
struct JSONLogLine {
    /// With its end.
    let text: String

    /// Of every value, as it stands between its quotes: collectors cut or refuse lines of any length.
    static let valueBytes = 4096

    /// What every line has, and then what many have, in this order.
    private static let fixed = ["time", "level", "message", "node"]
    static let known = ["task", "queue", "peer", "view", "trace_id", "span_id"]

    init(
        at time: Timestamp, _ level: Logger.Level, _ message: String, node: NodeName, _ metadata: Logger.Metadata
    ) {
        var values: [String: String] = [:]
        for (key, value) in metadata { values[key] = "\(value)" }
        // The event is of this node. Another one that it speaks of is a peer.
        if values["peer"] == nil { values["peer"] = values.removeValue(forKey: "node") }
        for key in Self.fixed {
            if let value = values.removeValue(forKey: key) { values[key + "_"] = value }
        }
        var members = [
            ("time", time.rfc3339), ("level", level.rawValue), ("message", message), ("node", node.rawValue),
        ]
        for key in Self.known { if let value = values.removeValue(forKey: key) { members.append((key, value)) } }
        members += values.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
        var json = JSONWriter()
        json.object(members.map { (key: Self.bounded($0.0), value: Self.bounded($0.1)) })
        text = printable(json: String(decoding: json.bytes, as: UTF8.self)) + "\n"
    }

    /// As much of the text as fits, with an ellipsis for what does not.
    static func bounded(_ text: String) -> String {
        // Six bytes is the longest that one is written as.
        if text.utf8.count <= valueBytes / 6 { return text }
        var bytes = 0
        /// Where the text is cut if it turns out to be too long: there is room for the ellipsis then.
        var cut = text.unicodeScalars.startIndex
        for index in text.unicodeScalars.indices {
            bytes += written(text.unicodeScalars[index])
            if bytes > valueBytes { return String(text.unicodeScalars[..<cut]) + "…" }
            if bytes <= valueBytes - 3 { cut = text.unicodeScalars.index(after: index) }
        }
        return text
    }

    /// How many bytes it takes in a JSON string.
    private static func written(_ scalar: Unicode.Scalar) -> Int {
        switch scalar {
        case "\"", "\\", "\u{08}", "\t", "\n", "\u{0C}", "\r": 2
        default: ControlCharacters.contains(scalar) ? 6 : UTF8.width(scalar)
        }
    }
}
