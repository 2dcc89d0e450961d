import ApusPrimitives
import Glibc

/// A ring buffer of the latest events of a run, which is printed to help debug a failure. A line is formatted only when
/// it is read or traced.
///
/// `@unchecked`: used only on the simulation thread.
final class EventLog: @unchecked Sendable {
    static let capacity = 400

    private var entries: [(at: Instant, line: () -> String)] = []
    private var next = 0
    private let isTraced: Bool
    /// Returns the current virtual time, for callers that do not know the time.
    var clock: () -> Instant = { .zero }

    init(isTraced: Bool) { self.isTraced = isTraced }

    func record(_ at: Instant, _ line: @autoclosure @escaping () -> String) {
        if isTraced { Self.writeToStandardError(Self.formatLine(time: at, text: line())) }
        if entries.count < Self.capacity {
            entries.append((at, line))
        } else {
            entries[next] = (at, line)
            next = (next + 1) % Self.capacity
        }
    }

    var lines: [String] { (entries[next...] + entries[..<next]).map { Self.formatLine(time: $0.at, text: $0.line()) } }

    private static func writeToStandardError(_ line: String) {
        var line = line + "\n"
        line.withUTF8 { bytes in
            // Ignore write errors, because the trace output does not affect the run.
            _ = write(2, bytes.baseAddress, bytes.count)
        }
    }

    private static func formatLine(time at: Instant, text line: String) -> String {
        let milliseconds = at.nanoseconds / 1_000_000
        let micro = at.nanoseconds / 1000 % 1_000_000
        return "\(milliseconds / 1000).\(String(1_000_000 + micro).dropFirst()) \(line)"
    }
}
