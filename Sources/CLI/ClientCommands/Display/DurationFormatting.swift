import Foundation

/// Formats a number of seconds as `0.12s` or `1.8s`, or from 10 seconds up in whole units such as `67s` or `5m`.
/// Negative values are shown as zero.
func formatSeconds(_ seconds: Double) -> String {
    if seconds >= 9.95 { return formatAge(seconds: seconds) }
    return String(format: seconds < 0.995 ? "%.2fs" : "%.1fs", max(0, seconds))
}

/// Formats seconds in a single unit: `67s`, `5m`, `2h` or `4d`. Negative values are shown as zero.
func formatAge(seconds: Double) -> String {
    let seconds = max(0, seconds)
    if seconds < 120 { return "\(Int(seconds))s" }
    if seconds < 7200 { return "\(Int(seconds / 60))m" }
    if seconds < 172_800 { return "\(Int(seconds / 3600))h" }
    return "\(Int(seconds / 86_400))d"
}

/// Formats a duration in seconds with a fixed number of decimal places, such as `0.12s`.
package func formatDuration(_ duration: Duration, decimalPlaces: Int = 1) -> String {
    String(format: "%.\(decimalPlaces)fs", duration / .seconds(1))
}

/// Formats seconds for a narrow column: `12ms`, `1.8s`, `45s`, `5m`.
func formatShortDuration(seconds: Double) -> String {
    if seconds < 0.0995 { return "\(Int((max(0, seconds) * 1000).rounded()))ms" }
    return seconds < 9.95 ? String(format: "%.1fs", seconds) : formatAge(seconds: seconds)
}
