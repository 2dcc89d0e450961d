import Foundation
import Synchronization

/// The last log lines of one attempt. The Python library has the same limits.
final class LogBuffer: Sendable {
    static let maxLines = 100
    static let maxLineBytes = 1000
    /// The size limit of `json`.
    static let maxBytes = 8 << 10
    /// The size limit of nodes, which applies after a codec.
    static let maxEncodedBytes = 16 << 10

    /// Each line as a JSON string, and the size of their array.
    private let state = Mutex<(lines: [Data], bytes: Int)>(([], 1))

    /// Adds the lines of `text`, and drops the oldest lines beyond the limits.
    func append(_ text: String) {
        for line in text.utf8.split(separator: UInt8(ascii: "\n")).suffix(Self.maxLines) {
            var start = line.prefix(Self.maxLineBytes)
            while String(start) == nil { start = start.dropLast() }
            // Dropped: the encoding error, which cannot occur for a string.
            guard let json = try? JSON.encode(String(decoding: start, as: UTF8.self)) else { continue }
            state.withLock { state in
                state.lines.append(json)
                state.bytes += json.count + 1
                while state.lines.count > Self.maxLines || state.bytes > Self.maxBytes {
                    state.bytes -= state.lines.removeFirst().count + 1
                }
            }
        }
    }

    /// The lines as a JSON array, or nil if there are none.
    var json: Data? { state.withLock { $0.lines.isEmpty ? nil : Data.jsonArray(of: $0.lines) } }
}
