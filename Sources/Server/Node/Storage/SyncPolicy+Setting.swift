public import ApusJournal
import ApusPrimitives

/// Parses and formats the value of `--sync`: `always`, `interval` (100 ms), `interval:250ms` or `never`.
extension SyncPolicy {
    /// The interval used when `interval` has no explicit duration.
    public static let defaultInterval = Duration.milliseconds(100)
    /// The range of durations that `--sync interval:TIME` accepts. With a longer interval, a power failure would lose
    /// too much data.
    public static let intervalRange = Duration.milliseconds(1)...(.seconds(60))

    /// The keywords that `--sync` accepts, for help and error messages.
    public static let settings = ["always", "interval", "never"]

    /// Parses a setting, and returns nil if it is invalid. An interval is given in whole milliseconds (`250ms`) or
    /// seconds (`2s`).
    public init?(setting: some StringProtocol) {
        switch setting {
        case "always": self = .always
        case "never": self = .never
        case "interval": self = .interval(Self.defaultInterval)
        default:
            guard setting.hasPrefix("interval:") else { return nil }
            let time = setting.dropFirst("interval:".count)
            let duration: Duration? =
                if time.hasSuffix("ms") {
                    UInt32(time.dropLast(2)).map { .milliseconds(Int64($0)) }
                } else if time.hasSuffix("s") {
                    UInt32(time.dropLast()).map { .seconds(Int64($0)) }
                } else {
                    nil
                }
            guard let duration, Self.intervalRange.contains(duration) else { return nil }
            self = .interval(duration)
        }
    }

    /// The policy as a value of `--sync`.
    public var setting: String {
        switch self {
        case .always: "always"
        case .interval(let duration): "interval:\(duration.milliseconds)ms"
        case .never: "never"
        }
    }
}
