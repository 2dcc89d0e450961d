/// A date parsed from text, in one of these forms:
///
/// - A day with an optional time: `31.01.2026`, `1/31/26`, `2-Apr-14`, `March 14, 2014`, `2026-01-31T13:05:00+02:00`.
/// - A period of a year: `2024-1`, `Jan 2024`, `Q1 2024`, `W05 2024`.
/// - A day without a year: `14 March`.
///
/// A two-digit year falls in the 100 years from `firstYear`, which defaults to 1969, as in POSIX. With the default, a
/// date such as `Sep-63` is flagged as ambiguous, because it often means 1963.
struct ParsedDate: Sendable {
    private enum Precision: Equatable {
        case day
        case dayOfYear
        case month
        /// A numbered period of a year, such as a quarter (`Q`) or a week (`W`).
        case part(String)
    }

    /// The unit of a full date, which has a year, month and day, and optionally a time.
    static let days = ParsedValue.Unit.other("days")

    private var year = 0
    /// The month (1 to 12), or the number of the quarter, week or other period if `precision` is `.part`.
    private var month = 1
    private var day = 1
    private var precision = Precision.day
    private var time: ParsedTime?
    /// The UTC offset in seconds. Nil if the text has no time zone.
    private var offset: Int?

    private let firstYear: Int?
    private var hasAmbiguousCentury = false

    /// Parses a date, or returns nil if `text` is not a valid date.
    ///
    /// - Parameter dateOrder: The date format that determines the order of day, month and year.
    init?(_ text: TokenizedText, _ dateOrder: ValueFormat, firstYear: Int? = nil) {
        self.firstYear = firstYear
        var parts = text.parts[...]
        guard parts.count > 1, parts[0].separator == 0 else { return nil }
        if let clock = Self.timeStartIndex(in: parts) {
            guard tryParseTime(parts[clock...]) else { return nil }
            parts = parts[..<clock]
            if parts.last?.word == "t" { parts.removeLast() }
        }
        // Ignore filler words and weekdays, as in `Friday, March 14th, 2014` and `14 de marzo de 2014`.
        let fillers: Set = ["st", "nd", "rd", "th", "er", "de", "of", "the"]
        parts.removeAll { fillers.contains($0.word) }
        if let first = parts.first, parts.count > 3, CalendarNames.isWeekday(first.word) { parts.removeFirst() }
        guard tryParseDate(Array(parts), dateOrder: dateOrder), isValid else { return nil }
    }

    /// Returns the index of the token that starts a time after the date, or nil if there is no time.
    private static func timeStartIndex(in parts: ArraySlice<TokenizedText.Part>) -> Int? {
        parts.indices.dropFirst(2).first { index in
            guard !parts[index].digits.isEmpty, index + 1 < parts.endIndex else { return false }
            return parts[index + 1].separator == UInt8(ascii: ":") || ["am", "pm"].contains(parts[index + 1].word)
        }
    }

    // MARK: Parsing

    private mutating func tryParseTime(_ parts: ArraySlice<TokenizedText.Part>) -> Bool {
        var parts = parts
        if let last = parts.last, ["z", "utc", "gmt"].contains(last.word) {
            offset = 0
            parts.removeLast()
        } else if let sign = parts.indices.dropFirst().first(where: { "+-".utf8.contains(parts[$0].separator) }) {
            let zone = parts[sign...]
            var digits = zone.flatMap(\.digits)
            if digits.count == 2 { digits += [0x30, 0x30] }
            guard digits.count == 4, zone.count <= 2,
                let number = TokenizedText.Part(digits: digits, separator: 0).number
            else { return false }
            offset = (number / 100 * 3600 + number % 100 * 60) * (parts[sign].separator == UInt8(ascii: "-") ? -1 : 1)
            parts = parts[..<sign]
        }
        time = ParsedTime(parts)
        return time?.timeOfDay != nil
    }

    private mutating func tryParseDate(_ parts: [TokenizedText.Part], dateOrder: ValueFormat) -> Bool {
        let months = parts.map { $0.word.isEmpty ? nil : CalendarNames.monthNumber(named: $0.word) }
        switch parts.count {
        case 3:
            if let name = months.firstIndex(where: { $0 != nil }) {
                return tryParseDateWithMonthName(parts, monthTokenIndex: name, monthNumber: months[name] ?? 0)
            }
            if parts.contains(where: { !$0.word.isEmpty }) { return tryParsePeriodOfYear(parts) }
            // Numeric dates, such as `1/2/2024` and `2024. 1. 2.`
            let signs = "-/. ".utf8
            guard parts[1].separator == parts[2].separator, signs.contains(parts[1].separator) else { return false }
            let isYearFirst = parts[0].digits.count == 4 || dateOrder == .yearFirst
            guard !isYearFirst || parts[2].digits.count != 4 else { return false }
            let indices = isYearFirst ? (0, 1, 2) : dateOrder == .dayFirst ? (2, 1, 0) : (2, 0, 1)
            return trySetDate(
                year: parts[indices.0], month: parts[indices.1].shortNumber, day: parts[indices.2].shortNumber)
        case 2:
            if let name = months.firstIndex(where: { $0 != nil }) {
                let other = parts[1 - name]
                month = months[name] ?? 0
                // `Jan 2024` and `Jan-24` both name a month of a year. `Jan 24` is not read that way, because it may
                // mean the 24th of January.
                if other.digits.count == 4 || name == 0 && other.separator != 0x20 {
                    return trySetYear(other, precision: .month)
                }
                (precision, day, year) = (.dayOfYear, other.shortNumber ?? 0, 2000)
                return name == 1
            }
            // Numeric months, such as `2024-1` and `1/2024`.
            guard let yearIndex = parts.firstIndex(where: { $0.digits.count == 4 }),
                let number = parts[1 - yearIndex].shortNumber,
                "-/.".utf8.contains(parts[1].separator)
            else { return false }
            month = number
            return trySetYear(parts[yearIndex], precision: .month)
        default: return false
        }
    }

    /// Parses a date with a month name, such as `2-Apr-14`, `April 2, 2014` or `2014 Apr 2`. Returns whether it
    /// succeeded.
    private mutating func tryParseDateWithMonthName(
        _ parts: [TokenizedText.Part], monthTokenIndex name: Int, monthNumber month: Int
    ) -> Bool {
        let isYearFirst = parts[0].digits.count == 4
        guard name < 2, !isYearFirst || name == 1 else { return false }
        let day = isYearFirst ? parts[2] : parts[1 - name]
        return trySetDate(year: isYearFirst ? parts[0] : parts[2], month: month, day: day.shortNumber)
    }

    private mutating func trySetDate(year part: TokenizedText.Part, month: Int?, day: Int?) -> Bool {
        guard let month, let day else { return false }
        (self.month, self.day) = (month, day)
        return trySetYear(part, precision: .day)
    }

    private mutating func trySetYear(_ part: TokenizedText.Part, precision: Precision) -> Bool {
        guard let number = part.number, [2, 4].contains(part.digits.count) else { return false }
        if part.digits.count == 4 {
            year = number
        } else {
            let first = firstYear ?? 1969
            year = first + (number + 100 - first % 100) % 100
            hasAmbiguousCentury = firstYear == nil && (40..<69).contains(number)
        }
        self.precision = precision
        return true
    }

    /// Parses a period of a year, such as `2024Q1`, `Q1 2024` or `1. Quartal 2024`. Returns whether it succeeded.
    private mutating func tryParsePeriodOfYear(_ parts: [TokenizedText.Part]) -> Bool {
        guard let word = parts.firstIndex(where: { !$0.word.isEmpty }), let kind = Self.periodKinds[parts[word].word],
            let yearIndex = parts.firstIndex(where: { $0.digits.count == 4 }),
            let number = parts[3 - word - yearIndex].shortNumber, word != yearIndex
        else { return false }
        month = number
        return (1...kind.count).contains(number) && trySetYear(parts[yearIndex], precision: .part(kind.name))
    }

    private static let periodKinds: [String: (name: String, count: Int)] = {
        let quarters = ["q", "qtr", "quarter", "quartal", "t", "trim", "trimestre", "trimester"].map { ($0, ("Q", 4)) }
        return Dictionary(
            uniqueKeysWithValues: quarters + [
                ("h", ("H", 2)), ("s", ("H", 2)), ("w", ("W", 53)), ("kw", ("W", 53)), ("m", ("M", 12)),
            ])
    }()

    // MARK: Value

    /// Returns whether dates with the same layout of digits and separators as `text` sort correctly as plain text.
    /// Examples are `2024-02-01`, `2024-02-01 13:05`, `2024/25` and `2024Q1`.
    static func sortsLexically(_ text: [UInt8]) -> Bool {
        guard text.count > 4, text.prefix(4).allSatisfy(TokenizedText.isDigit), !TokenizedText.isDigit(text[4]) else {
            return false
        }
        let time = text.dropFirst(10)
        return time.allSatisfy { TokenizedText.isDigit($0) || ":. TZ".utf8.contains($0) }
    }

    /// Returns whether `text` is an ISO date such as `2024-02-01` with a day of at most 28. Such a date is valid in
    /// every month, so it needs no further check.
    static func isISODateWithDayUpTo28(_ text: ArraySlice<UInt8>) -> Bool {
        guard text.count == 10 else { return false }
        let text = Array(text)
        guard text[4] == UInt8(ascii: "-"), text[7] == UInt8(ascii: "-") else { return false }
        let digits = [0, 1, 2, 3, 5, 6, 8, 9].map { Int(text[$0]) - 0x30 }
        return digits.allSatisfy((0...9).contains) && (1...12).contains(digits[4] * 10 + digits[5])
            && (1...28).contains(digits[6] * 10 + digits[7])
    }

    private var isValid: Bool {
        if case .part = precision { return true }
        let isLeap = year.isMultiple(of: 4) && !year.isMultiple(of: 100) || year.isMultiple(of: 400)
        let days = [31, isLeap ? 29 : 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
        return (1...12).contains(month) && (1...days[month - 1]).contains(day)
    }

    /// The date in ISO 8601 format, such as `2024-02-01` or `2024-02-01T13:05:00`.
    var text: String {
        func zeroPadded(_ number: Int, width: Int = 2) -> String {
            let digits = String(number)
            return String(repeating: "0", count: max(0, width - digits.count)) + digits
        }
        var text = precision == .dayOfYear ? "--" : zeroPadded(year, width: 4) + "-"
        switch precision {
        case .month: return text + zeroPadded(month)
        case .part(let name): return text + name + (name == "W" ? zeroPadded(month) : "\(month)")
        case .day, .dayOfYear: text += zeroPadded(month) + "-" + zeroPadded(day)
        }
        if let clock = time?.timeOfDay { text += "T" + clock }
        guard let offset else { return text }
        let minutes = abs(offset) / 60
        return text
            + (offset == 0 ? "Z" : "\(offset < 0 ? "-" : "+")\(zeroPadded(minutes / 60)):\(zeroPadded(minutes % 60))")
    }

    var parsedValue: ParsedValue? {
        let value: Cell?
        let unit: ParsedValue.Unit
        switch precision {
        case .month: (value, unit) = (.integer(Int64(year * 12 + month)), .other("months"))
        case .part(let name): (value, unit) = (.integer(Int64(year * 100 + month)), .other(name))
        case .day, .dayOfYear:
            // Count days from 1 March of year 0, so that a leap day is the last day of its year.
            let (years, months) = month > 2 ? (year, month - 3) : (year - 1, month + 9)
            let days = years * 365 + years / 4 - years / 100 + years / 400 + (months * 153 + 2) / 5 + day
            let seconds = days * 86_400 + (time?.seconds ?? 0) - (offset ?? 0)
            value = ParsedTime.exactSecondsCell(wholeSeconds: seconds, fractionDigits: time?.fraction ?? "")
            unit = precision == .dayOfYear ? .other("days of a year") : offset == nil ? Self.days : .other("instants")
        }
        return value.map { ParsedValue(value: $0, unit: unit, hasAmbiguousCentury: hasAmbiguousCentury) }
    }
}

extension TokenizedText.Part {
    /// The token's value. Nil unless the token is a number of one or two digits.
    fileprivate var shortNumber: Int? { digits.count <= 2 ? number : nil }
}
