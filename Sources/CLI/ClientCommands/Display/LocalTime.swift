import ApusPrimitives
import Foundation

/// Formats times in the user's time zone, and names that zone. `--json` output keeps the API's format instead.
enum LocalTime {
    /// Formats a time as `2026-12-22 03:44:18.029 CET`.
    static func format(_ time: Timestamp) -> String {
        let (text, zone) = textAndZone(of: time)
        return "\(text) \(zone)"
    }

    /// Formats a time for a table cell. `columnTitle` puts the time zone in the column's title.
    static func formatWithoutZone(_ time: Timestamp) -> String { textAndZone(of: time).text }

    /// Formats a recent time without its date: `03:44:18.029`.
    static func formatTimeOfDay(_ time: Timestamp) -> String {
        String(textAndZone(of: time).text.drop { $0 != " " }.dropFirst())
    }

    static func columnTitle(_ name: String, _ time: Timestamp?) -> String {
        "\(name) (\(textAndZone(of: time ?? now).zone))"
    }

    private static var now: Timestamp { Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000)) }

    private static func textAndZone(of time: Timestamp) -> (text: String, zone: String) {
        var seconds = time_t(time.milliseconds / 1000)
        let milliseconds = time.milliseconds - Int64(seconds) * 1000
        var parts = tm()
        localtime_r(&seconds, &parts)
        func padded(_ value: some BinaryInteger, _ width: Int = 2) -> String {
            let digits = String(value)
            return String(repeating: "0", count: max(0, width - digits.count)) + digits
        }
        let date = "\(padded(Int(parts.tm_year) + 1900, 4))-\(padded(parts.tm_mon + 1))-\(padded(parts.tm_mday))"
        let clock =
            "\(padded(parts.tm_hour)):\(padded(parts.tm_min)):\(padded(parts.tm_sec)).\(padded(milliseconds, 3))"
        return ("\(date) \(clock)", parts.tm_zone.map { String(cString: $0) } ?? "local time")
    }
}
