import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

/// Parsers for option values. The argument parser prefixes their errors with the option and the rejected value.
enum OptionValue {
    /// Parses a duration and converts it to seconds, as the API expects.
    static func parseDurationAsSeconds(_ text: String) throws -> Double {
        guard let duration = Duration(argument: text) else {
            throw ValidationError("expected a duration such as 500ms, 30s, 5m, 2h or 7d")
        }
        return duration.secondsValue
    }

    /// Parses a date and time, or a duration that counts back from now. A bare number is rejected, because reading a
    /// Unix timestamp or a year as an age would make a bulk action select the wrong tasks.
    static func parseTimeOrAge(_ text: String) throws -> Timestamp {
        guard Double(text) == nil else {
            throw ValidationError("expected a duration with a unit, such as 90s, or a time such as \(timeExamples)")
        }
        return try parseTimeOrAgeAllowingBareSeconds(text)
    }

    /// Parses a date and time, or an age such as `15m` that counts back from now. A bare number is an age in seconds,
    /// which some options accept for compatibility.
    static func parseTimeOrAgeAllowingBareSeconds(_ text: String) throws -> Timestamp {
        if let time = parseTimestamp(text) { return time }
        guard let age = Duration(argument: text) else {
            throw ValidationError("expected a duration such as 15m or 2h, or a time such as \(timeExamples)")
        }
        return Timestamp(milliseconds: max(0, Timestamp.now.milliseconds - age.milliseconds))
    }

    static func parseAbsoluteTime(_ text: String) throws -> Timestamp {
        guard let time = parseTimestamp(text) else { throw ValidationError("expected a time such as \(timeExamples)") }
        return time
    }

    /// Parses a priority, given as a number or a name, without validating it. The node validates the value, so that the
    /// valid range and names are defined in one place.
    static func parsePriority(_ text: String) -> JSONValue {
        Int64(text).map { .integer($0) } ?? .string(text.lowercased())
    }

    /// Parses `KEY=VALUE`. The value may be empty, or contain further equals signs.
    static func parseKeyValue(_ text: String) throws -> (key: String, value: String) {
        let key = text.prefix { $0 != "=" }
        guard !key.isEmpty, key.count < text.count else {
            throw ValidationError("expected KEY=VALUE, such as customer=7")
        }
        return (String(key), String(text.dropFirst(key.count + 1)))
    }

    private static let timeExamples = "2030-01-31T09:00:00Z or '2030-01-31 09:00' (local time)"

    /// Parses an RFC 3339 timestamp, or a date with an optional time of day in the local time zone. Returns nil if the
    /// text is neither.
    private static func parseTimestamp(_ text: String) -> Timestamp? {
        if let time = Timestamp(rfc3339: text.replacing(" ", with: "T")) { return time }
        guard let match = text.wholeMatch(of: /(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)?)?/),
            let asUTC = Timestamp(rfc3339: "\(match.1)T\(match.2 ?? "00:00")\(match.3 ?? ":00")Z"),
            asUTC.milliseconds >= 0
        else { return nil }
        var seconds = time_t(asUTC.milliseconds / 1000)
        var parts = tm()
        gmtime_r(&seconds, &parts)
        // Lets `mktime` decide whether daylight saving time applies on that date.
        parts.tm_isdst = -1
        return Timestamp(milliseconds: Int64(mktime(&parts)) * 1000 + asUTC.milliseconds % 1000)
    }
}

extension ArgumentHelp {
    static func durationHelp(_ abstract: String) -> ArgumentHelp { ArgumentHelp(abstract, valueName: "duration") }

    static func timeHelp(_ abstract: String) -> ArgumentHelp { ArgumentHelp(abstract, valueName: "time") }

    /// Returns the help text of a JSON argument.
    ///
    /// - Parameter defaultValue: Describes the value that applies if the argument is omitted.
    static func jsonHelp(describing subject: String, default defaultValue: String = "null") -> ArgumentHelp {
        ArgumentHelp(
            "\(subject): JSON, @FILE to read a file, or - for standard input. (default: \(defaultValue))",
            valueName: "json")
    }

    static var taskID: ArgumentHelp { "The task ID, or its last 8 characters." }

    static var workflowID: ArgumentHelp { "The workflow ID, or its last 8 characters." }
}

/// Formats a number of seconds from the API in the form that options accept: `90s`, `5m`.
func durationText(seconds: Double) -> String { seconds == 0 ? "0s" : Duration.seconds(seconds).argumentText }
