import ApusPrimitives

/// Formats counts and durations for warnings, alerts and explanations.
package enum MessageText {
    /// Ends the response of `/readyz` while a node shuts down, which tells `apus up` that the node is not merely drained.
    package static let shutdownSuffix = ", because this one is shutting down"

    /// Formats a count with its noun: `1 task`, `2 tasks`. The noun must form its plural with an "s".
    package static func formatCount(_ count: some BinaryInteger, _ noun: String) -> String {
        "\(count) \(noun)\(count == 1 ? "" : "s")"
    }

    /// Formats a duration as `67s`, `8m`, `2h` or `3d`, rounded down. A negative duration is `0s`.
    package static func formatDuration(_ duration: Duration, roundsToNearest: Bool = false) -> String {
        let seconds = max(0, duration.milliseconds / 1000)
        let (unit, symbol): (Int64, String) =
            seconds < 120 ? (1, "s") : seconds < 7200 ? (60, "m") : seconds < 172_800 ? (3600, "h") : (86_400, "d")
        return "\((seconds + (roundsToNearest ? unit / 2 : 0)) / unit)\(symbol)"
    }

    /// Joins items as `a`, `a and b`, or `a, b and c`.
    package static func formatList(_ items: [String], conjunction: String = "and") -> String {
        guard let last = items.last, items.count > 1 else { return items.first ?? "" }
        return "\(items.dropLast().joined(separator: ", ")) \(conjunction) \(last)"
    }
}
