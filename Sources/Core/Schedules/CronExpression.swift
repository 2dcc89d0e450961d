import ApusPrimitives

/// The reason why a cron expression or a time zone is invalid, as a sentence that names the field.
public struct ScheduleError: Error, Hashable, Sendable, CustomStringConvertible {
    public let description: String

    public init(_ description: String) { self.description = description }
}

/// A cron expression in crontab(5) syntax: minute, hour, day of month, month and day of week. An optional sixth field
/// at the front gives the seconds.
///
/// A field is a comma-separated list of `*`, numbers and ranges `a-b`, each with an optional step `/n`. The form `a/n`
/// continues to the field's maximum. Months and weekdays can be given by their first three letters, Sunday is 0 or 7,
/// and `?` equals `*`. The shortcuts `@yearly`, `@annually`, `@monthly`, `@weekly`, `@daily`, `@midnight` and `@hourly`
/// are supported.
///
/// As in Vixie cron, a day must match both the day of month and the weekday, unless both fields are restricted (neither
/// starts with `*`). In that case, matching either field is enough.
public struct CronExpression: Hashable, Sendable {
    /// The expression as the user wrote it.
    public let text: String
    /// Whether the hour or minute field starts with `*` or `?`. `CronTimes` handles daylight saving changes differently
    /// for such expressions.
    let hasWildcardTime: Bool
    private let seconds: CronField
    private let minutes: CronField
    private let hours: CronField
    private let days: CronField
    private let months: CronField
    private let weekdays: CronField
    private let isEitherDayEnough: Bool

    /// Parses a cron expression. Also rejects an expression that never matches, such as February 30.
    public init(_ text: String) throws(ScheduleError) {
        guard text.utf8.count <= Limits.cronBytes else {
            throw ScheduleError("a cron expression must be at most \(Limits.cronBytes) bytes")
        }
        self.text = text
        let words = try Self.splitFields(text)
        let fields = words.count == 5 ? ["0"] + words : words
        seconds = try CronField(fields[0], .second)
        minutes = try CronField(fields[1], .minute)
        hours = try CronField(fields[2], .hour)
        days = try CronField(fields[3], .day)
        months = try CronField(fields[4], .month)
        weekdays = try CronField(fields[5], .weekday)
        func isWildcard(_ field: String) -> Bool { field.hasPrefix("*") || field.hasPrefix("?") }
        hasWildcardTime = isWildcard(fields[1]) || isWildcard(fields[2])
        isEitherDayEnough = !isWildcard(fields[3]) && !isWildcard(fields[5])
        guard firstMatchingLocalTime(fromSecond: 0, beforeSecond: Limits.cronHorizonDays * CivilTime.daySeconds) != nil
        else {
            throw ScheduleError("\"\(text)\" never matches, because that date does not exist")
        }
    }

    private static func splitFields(_ text: String) throws(ScheduleError) -> [String] {
        if text.hasPrefix("@") {
            guard let meaning = shortcuts[text.lowercased()] else {
                throw ScheduleError(
                    """
                    unknown cron shortcut \(text); expected one of \
                    \(shortcuts.keys.indexSorted().joined(separator: ", "))
                    """)
            }
            return meaning.split(separator: " ").map(String.init)
        }
        let words = text.split { $0 == " " || $0 == "\t" }.map(String.init)
        guard (5...6).contains(words.count) else {
            throw ScheduleError(
                "a cron expression must have 5 fields (minute, hour, day, month, weekday), or 6 with seconds "
                    + "first; \"\(text)\" has \(words.count)")
        }
        return words
    }

    private static let shortcuts = [
        "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
        "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
    ]

    /// Returns the first time in `local..<limit` that the expression matches, or nil if there is none. All times are
    /// seconds since 1970-01-01 on the local wall clock.
    func firstMatchingLocalTime(fromSecond local: Int64, beforeSecond limit: Int64) -> Int64? {
        var day = CivilTime.daysSinceEpoch(ofSecondSinceEpoch: local)
        var second = Int(local - day * CivilTime.daySeconds)
        while day * CivilTime.daySeconds < limit {
            let date = CivilTime.date(ofDaySinceEpoch: day)
            if !months.contains(date.month) {
                let isLast = date.month == 12
                day = CivilTime.daysSinceEpoch(
                    year: date.year + (isLast ? 1 : 0), month: isLast ? 1 : date.month + 1, day: 1)
                second = 0
                continue
            }
            if matchesDay(dayOfMonth: date.day, weekday: CivilTime.weekday(ofDaySinceEpoch: day)),
                let time = firstMatchingSecondOfDay(atOrAfter: second)
            {
                let found = day * CivilTime.daySeconds + Int64(time)
                return found < limit ? found : nil
            }
            day += 1
            second = 0
        }
        return nil
    }

    private func matchesDay(dayOfMonth day: Int64, weekday: Int64) -> Bool {
        let (matchesDayOfMonth, matchesWeekday) = (days.contains(day), weekdays.contains(weekday))
        return isEitherDayEnough ? matchesDayOfMonth || matchesWeekday : matchesDayOfMonth && matchesWeekday
    }

    private func firstMatchingSecondOfDay(atOrAfter start: Int) -> Int? {
        let (hour, minute, second) = (start / 3600, start % 3600 / 60, start % 60)
        if hours.contains(Int64(hour)) {
            if minutes.contains(Int64(minute)), let found = seconds.firstMatchingValue(atOrAfter: second) {
                return hour * 3600 + minute * 60 + found
            }
            if let found = minutes.firstMatchingValue(atOrAfter: minute + 1) {
                return hour * 3600 + found * 60 + seconds.lowest
            }
        }
        return hours.firstMatchingValue(atOrAfter: hour + 1).map { $0 * 3600 + minutes.lowest * 60 + seconds.lowest }
    }
}

/// The values that one cron field matches, as a bit set.
private struct CronField: Hashable, Sendable {
    enum Field: String {
        case second, minute, hour, day, month, weekday

        var range: ClosedRange<Int> {
            switch self {
            case .second, .minute: 0...59
            case .hour: 0...23
            case .day: 1...31
            case .month: 1...12
            case .weekday: 0...7
            }
        }

        var names: [String] {
            switch self {
            case .second, .minute, .hour, .day: []
            case .month: ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
            case .weekday: ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]
            }
        }
    }

    private var raw: UInt64 = 0

    init(_ text: String, _ field: Field) throws(ScheduleError) {
        for item in text.split(separator: ",", omittingEmptySubsequences: false) {
            try addMatchingValues(ofListItem: item, field: field, fieldText: text)
        }
        // Sunday is both 0 and 7, and is stored as 0.
        if field == .weekday, raw & 0b1000_0000 != 0 { raw = raw & 0b0111_1111 | 1 }
    }

    private mutating func addMatchingValues(ofListItem item: Substring, field: Field, fieldText whole: String)
        throws(ScheduleError)
    {
        let parts = item.split(separator: "/", omittingEmptySubsequences: false)
        guard (1...2).contains(parts.count) else {
            throw Self.fieldError(fieldText: whole, field: field, reason: "\"\(item)\" has more than one step")
        }
        var step = 1
        if parts.count == 2 {
            guard let value = Self.parseDigits(parts[1]), value > 0 else {
                throw Self.fieldError(
                    fieldText: whole, field: field, reason: "invalid step \"\(parts[1])\"; expected a positive integer")
            }
            step = value
        }
        let bounds = parts[0].split(separator: "-", omittingEmptySubsequences: false)
        let all = field == .weekday ? 0...6 : field.range
        let range: ClosedRange<Int>
        if parts[0] == "*" || parts[0] == "?" {
            range = all
        } else if bounds.count == 1 {
            let value = try Self.parseValue(bounds[0], field: field, fieldText: whole)
            range = value...(parts.count == 2 ? max(value, all.upperBound) : value)
        } else if bounds.count == 2 {
            let (low, high) = (
                try Self.parseValue(bounds[0], field: field, fieldText: whole),
                try Self.parseValue(bounds[1], field: field, fieldText: whole)
            )
            guard low <= high else {
                throw Self.fieldError(
                    fieldText: whole, field: field,
                    reason: "the range \(parts[0]) is reversed; to wrap around, use two ranges separated by a comma")
            }
            range = low...high
        } else {
            throw Self.fieldError(fieldText: whole, field: field, reason: "\"\(item)\" is not a valid range")
        }
        for value in stride(from: range.lowerBound, through: range.upperBound, by: step) { raw |= 1 << UInt64(value) }
    }

    private static func parseValue(_ text: Substring, field: Field, fieldText whole: String) throws(ScheduleError)
        -> Int
    {
        if let index = field.names.firstIndex(of: text.lowercased()) { return index + field.range.lowerBound }
        guard let value = parseDigits(text), field.range.contains(value) else {
            let names = field.names.first.map { " or a name such as \($0)" } ?? ""
            throw fieldError(
                fieldText: whole, field: field,
                reason:
                    "\"\(text)\" is not a number from \(field.range.lowerBound) to \(field.range.upperBound)\(names)")
        }
        return value
    }

    /// Parses a number that consists only of digits. `Int.init` alone would also accept a sign.
    private static func parseDigits(_ text: Substring) -> Int? {
        guard (1...4).contains(text.utf8.count), text.utf8.allSatisfy({ (0x30...0x39).contains($0) }) else {
            return nil
        }
        return Int(text)
    }

    private static func fieldError(fieldText whole: String, field: Field, reason detail: String) -> ScheduleError {
        ScheduleError("\(field.rawValue) \"\(whole)\": \(detail)")
    }

    func contains(_ value: Int64) -> Bool { raw & 1 << UInt64(value) != 0 }

    /// The lowest matching value. The parser never produces an empty field.
    var lowest: Int { raw.trailingZeroBitCount }

    func firstMatchingValue(atOrAfter value: Int) -> Int? {
        guard value < 64, raw >> UInt64(value) != 0 else { return nil }
        return value + (raw >> UInt64(value)).trailingZeroBitCount
    }
}

extension Limits {
    /// The number of days to search before concluding that a cron expression never matches. The search covers 41 years,
    /// because February 29 can take up to 40 years to fall on the same weekday again.
    static let cronHorizonDays: Int64 = 41 * 366
}
