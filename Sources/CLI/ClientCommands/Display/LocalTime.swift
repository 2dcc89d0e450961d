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

    static func columnTitle(_ name: String, withZoneOf time: Timestamp?) -> String {
        "\(name) (\(textAndZone(of: time ?? now).zone))"
    }

    private static var now: Timestamp { Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000)) }

    private static func textAndZone(of time: Timestamp) -> (text: String, zone: String) {
        var seconds = time_t(time.milliseconds / 1000)
        let milliseconds = time.milliseconds - Int64(seconds) * 1000
        var parts = tm()
        localtime_r(&seconds, &parts)
        func zeroPadded(_ value: some BinaryInteger, width: Int = 2) -> String {
            let digits = String(value)
            return String(repeating: "0", count: max(0, width - digits.count)) + digits
        }
        let date =
            "\(zeroPadded(Int(parts.tm_year) + 1900, width: 4))-\(zeroPadded(parts.tm_mon + 1))-\(zeroPadded(parts.tm_mday))"
        let clock =
            "\(zeroPadded(parts.tm_hour)):\(zeroPadded(parts.tm_min)):\(zeroPadded(parts.tm_sec)).\(zeroPadded(milliseconds, width: 3))"
        return ("\(date) \(clock)", parts.tm_zone.map { String(cString: $0) } ?? "local time")
    }
}
