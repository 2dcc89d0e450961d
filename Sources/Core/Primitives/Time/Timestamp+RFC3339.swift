extension Timestamp {
    /// The time in RFC 3339 format, in UTC with milliseconds, such as `2026-01-31T23:59:59.123Z`.
    public var rfc3339: String {
        let (days, millisecondOfDay) = milliseconds.flooredQuotientAndRemainder(86_400_000)
        let (year, month, day) = civilDate(fromDays: days)
        // Writes the bytes directly for speed, because every task document has several timestamps. The capacity
        // suffices for any year.
        return String(unsafeUninitializedCapacity: 40) { text in
            var count = 0
            func appendNumber(_ value: Int64, _ width: Int, _ separator: Unicode.Scalar) {
                let start = count
                var rest = value.magnitude
                while rest > 0 || count - start < width {
                    text[count] = UInt8(ascii: "0") + UInt8(rest % 10)
                    (count, rest) = (count + 1, rest / 10)
                }
                for step in 0..<(count - start) / 2 { text.swapAt(start + step, count - 1 - step) }
                text[count] = UInt8(ascii: separator)
                count += 1
            }
            if year < 0 { appendNumber(0, 0, "-") }
            appendNumber(year, 4, "-")
            appendNumber(month, 2, "-")
            appendNumber(day, 2, "T")
            appendNumber(millisecondOfDay / 3_600_000, 2, ":")
            appendNumber(millisecondOfDay / 60_000 % 60, 2, ":")
            appendNumber(millisecondOfDay / 1000 % 60, 2, ".")
            appendNumber(millisecondOfDay % 1000, 3, "Z")
            return count
        }
    }

    /// Parses a strict RFC 3339 date-time (section 5.6). The offset is required, and the day must exist in its month. A
    /// leap second (`:60`) is read as the following second, and digits beyond milliseconds are dropped.
    public init?(rfc3339 text: String) {
        var scanner = Scanner(text: Array(text.utf8))
        guard let year = scanner.readDigits(4), scanner.skip(anyOf: "-"), let month = scanner.readDigits(2),
            scanner.skip(anyOf: "-"),
            let day = scanner.readDigits(2), scanner.skip(anyOf: "Tt"), let hour = scanner.readDigits(2),
            scanner.skip(anyOf: ":"),
            let minute = scanner.readDigits(2), scanner.skip(anyOf: ":"), let second = scanner.readDigits(2),
            (1...12).contains(month), day >= 1, day <= daysInMonth(month, of: year), hour < 24, minute < 60,
            second <= 60
        else { return nil }
        var fraction: Int64 = 0
        if scanner.skip(anyOf: ".") {
            guard let milliseconds = scanner.readFraction() else { return nil }
            fraction = milliseconds
        }
        guard let offset = scanner.readUTCOffset(), scanner.isAtEnd else { return nil }
        let minutes = daysSinceEpoch(fromCivil: year, month, day) * 1440 + hour * 60 + minute - offset
        self.init(milliseconds: (minutes * 60 + second) * 1000 + fraction)
    }
}

/// Reads the components of an RFC 3339 date-time.
private struct Scanner {
    let text: [UInt8]
    var position = 0

    var isAtEnd: Bool { position == text.count }

    /// Reads a number of exactly `width` digits.
    mutating func readDigits(_ width: Int) -> Int64? {
        guard position + width <= text.count else { return nil }
        var value: Int64 = 0
        for byte in text[position..<position + width] {
            guard (0x30...0x39).contains(byte) else { return nil }
            value = value * 10 + Int64(byte - 0x30)
        }
        position += width
        return value
    }

    /// Consumes the next byte if `bytes` contains it, and returns whether a byte was consumed.
    mutating func skip(anyOf bytes: String) -> Bool {
        guard position < text.count, bytes.utf8.contains(text[position]) else { return false }
        position += 1
        return true
    }

    /// Reads one or more fractional digits, and returns their value in milliseconds.
    mutating func readFraction() -> Int64? {
        var value: Int64 = 0
        var digits = 0
        while position < text.count, (0x30...0x39).contains(text[position]) {
            if digits < 3 { value = value * 10 + Int64(text[position] - 0x30) }
            digits += 1
            position += 1
        }
        guard digits > 0 else { return nil }
        for _ in min(digits, 3)..<3 { value *= 10 }
        return value
    }

    /// Reads `Z`, `+hh:mm` or `-hh:mm`, and returns the offset in minutes east of UTC.
    mutating func readUTCOffset() -> Int64? {
        if skip(anyOf: "Zz") { return 0 }
        let isWest = position < text.count && text[position] == UInt8(ascii: "-")
        guard skip(anyOf: "+-"), let hours = readDigits(2), skip(anyOf: ":"), let minutes = readDigits(2), hours < 24,
            minutes < 60
        else {
            return nil
        }
        return (isWest ? -1 : 1) * (hours * 60 + minutes)
    }
}

// These functions convert between days since 1970 and the proleptic Gregorian calendar. They count in 400-year eras
// that begin on March 1, so that the leap day is the last day of its year.

private func civilDate(fromDays days: Int64) -> (year: Int64, month: Int64, day: Int64) {
    let (era, dayOfEra) = (days + 719_468).flooredQuotientAndRemainder(146_097)
    let yearOfEra = (dayOfEra - dayOfEra / 1460 + dayOfEra / 36_524 - dayOfEra / 146_096) / 365
    let dayOfYear = dayOfEra - (365 * yearOfEra + yearOfEra / 4 - yearOfEra / 100)
    let shiftedMonth = (5 * dayOfYear + 2) / 153
    let month = shiftedMonth < 10 ? shiftedMonth + 3 : shiftedMonth - 9
    return (yearOfEra + era * 400 + (month <= 2 ? 1 : 0), month, dayOfYear - (153 * shiftedMonth + 2) / 5 + 1)
}

private func daysSinceEpoch(fromCivil year: Int64, _ month: Int64, _ day: Int64) -> Int64 {
    let shiftedYear = month <= 2 ? year - 1 : year
    let (era, yearOfEra) = shiftedYear.flooredQuotientAndRemainder(400)
    let dayOfYear = (153 * (month > 2 ? month - 3 : month + 9) + 2) / 5 + day - 1
    return era * 146_097 + yearOfEra * 365 + yearOfEra / 4 - yearOfEra / 100 + dayOfYear - 719_468
}

private func daysInMonth(_ month: Int64, of year: Int64) -> Int64 {
    switch month {
    case 4, 6, 9, 11: 30
    case 2: year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) ? 29 : 28
    default: 31
    }
}

extension Int64 {
    /// Divides with the quotient rounded down, so that the remainder is never negative.
    fileprivate func flooredQuotientAndRemainder(_ divisor: Int64) -> (Int64, Int64) {
        let (quotient, remainder) = quotientAndRemainder(dividingBy: divisor)
        return remainder < 0 ? (quotient - 1, remainder + divisor) : (quotient, remainder)
    }
}
