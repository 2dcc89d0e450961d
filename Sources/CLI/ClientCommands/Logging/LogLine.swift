import ApusPrimitives
import ApusService
import Foundation
import Logging

/// A log event of a node, formatted as human-readable text.
struct LogLine {
    private let time: Timestamp
    private let level: String
    private let message: String
    private let node: String
    /// The event's metadata fields in display order, starting with frequently used keys such as `task` and `queue`.
    private let extraFields: [(key: String, value: String)]

    init(at time: Timestamp, _ level: Logger.Level, _ message: String, node: NodeName, _ metadata: Logger.Metadata) {
        (self.time, self.level, self.message, self.node) = (time, level.rawValue, message, node.rawValue)
        extraFields = Self.sortedForDisplay(metadata.map { ($0, "\($1)") })
    }

    private static func sortedForDisplay(_ fields: [(key: String, value: String)]) -> [(key: String, value: String)] {
        let leadingKeys = JSONLogLine.commonKeys + ["reason", "effect"]
        return fields.sorted {
            (leadingKeys.firstIndex(of: $0.0) ?? .max, $0.0) < (leadingKeys.firstIndex(of: $1.0) ?? .max, $1.0)
        }
    }

    /// Parses a line of a JSON log. Returns nil if the line is not a JSON log event.
    init?(_ bytes: some Collection<UInt8>) {
        guard bytes.first == UInt8(ascii: "{"),
            // Dropped: the decoding error, because a line that is not JSON is printed unchanged.
            var fields = try? JSONDecoder().decode([String: JSONValue].self, from: Data(bytes)),
            case .string(let timeText)? = fields.removeValue(forKey: "time"), let time = Timestamp(rfc3339: timeText),
            case .string(let level)? = fields.removeValue(forKey: "level"),
            case .string(let message)? = fields.removeValue(forKey: "message")
        else { return nil }
        self.time = time
        self.level = level
        self.message = message
        node = if case .string(let name)? = fields.removeValue(forKey: "node") { name } else { "" }
        extraFields = Self.sortedForDisplay(
            fields.map { key, value in
                if case .string(let text) = value { return (key, text) }
                return (key, String(decoding: JSONWriter.encodedBytes(of: value), as: UTF8.self))
            })
    }

    /// Formats the event as text with control characters escaped. The result is one line, unless the message or a value
    /// contains line breaks.
    func formattedText(terminal: Terminal) -> String {
        let name = level.padding(toLength: 8, withPad: " ", startingAt: 0)
        let fields = extraFields.map { " " + terminal.colorize("\($0.key)=", .gray) + Self.quotedIfNeeded($0.value) }
            .joined()
        let source = node.isEmpty ? "" : node + ": "
        let line = "\(LocalTime.format(time)) \(terminal.colorize(name, color)) \(source)\(message)"
        return renderForTerminal(line + (fields.isEmpty ? "" : " " + fields), newlineReplacement: "\n    ")
    }

    /// Quotes a value that contains spaces, so that it does not run into the next key. Lists and multi-line text are
    /// left unquoted, because their end is already clear.
    private static func quotedIfNeeded(_ value: String) -> String {
        guard value.contains(" "), !value.contains("\n"), !value.hasPrefix("[") else { return value }
        return "\"" + value.replacing("\"", with: "\\\"") + "\""
    }

    private var color: Terminal.Color? {
        switch level {
        case "critical", "error": .red
        case "warning": .yellow
        case "trace", "debug": .gray
        default: nil
        }
    }
}
