extension Timestamp {
    /// The time in RFC 3339 format, in UTC with milliseconds, such as `2026-01-31T23:59:59.123Z`.
    public var rfc3339: String {
        let (days, millisecondOfDay) = dayAndMillisecond
        let (year, month, day) = CivilTime.date(ofDaySinceEpoch: days)
        // Writes the bytes directly for speed, because every task document has several timestamps. The capacity
        // suffices for any year.
        return String(unsafeUninitializedCapacity: 40) { text in
            var count = 0
            func appendNumber(_ value: Int64, minimumDigits width: Int, followedBy separator: Unicode.Scalar) {
                let start = count
                var rest = value.magnitude
                while rest > 0 || count - start < width {
                    text[count] = UInt8(ascii: "0") + UInt8(rest % 10)
                    (count, rest) = (count + 1, rest / 10)
                }
                for distance in 0..<(count - start) / 2 { text.swapAt(start + distance, count - 1 - distance) }
                text[count] = UInt8(ascii: separator)
                count += 1
            }
            if year < 0 { appendNumber(0, minimumDigits: 0, followedBy: "-") }
            appendNumber(year, minimumDigits: 4, followedBy: "-")
            appendNumber(month, minimumDigits: 2, followedBy: "-")
            appendNumber(day, minimumDigits: 2, followedBy: "T")
            appendNumber(millisecondOfDay / 3_600_000, minimumDigits: 2, followedBy: ":")
            appendNumber(millisecondOfDay / 60_000 % 60, minimumDigits: 2, followedBy: ":")
            appendNumber(millisecondOfDay / 1000 % 60, minimumDigits: 2, followedBy: ".")
            appendNumber(millisecondOfDay % 1000, minimumDigits: 3, followedBy: "Z")
            return count
        }
    }

    /// Parses a strict RFC 3339 date-time (section 5.6). The offset is required, and the day must exist in its month. A
    /// leap second (`:60`) is read as the following second, and digits beyond milliseconds are dropped.
    public init?(rfc3339 text: String) {
        var scanner = Scanner(text: Array(text.utf8))
        guard let year = scanner.readNumber(digitCount: 4), scanner.consumeIfPresent(anyOf: "-"),
            let month = scanner.readNumber(digitCount: 2),
            scanner.consumeIfPresent(anyOf: "-"),
            let day = scanner.readNumber(digitCount: 2), scanner.consumeIfPresent(anyOf: "Tt"),
            let hour = scanner.readNumber(digitCount: 2),
            scanner.consumeIfPresent(anyOf: ":"),
            let minute = scanner.readNumber(digitCount: 2), scanner.consumeIfPresent(anyOf: ":"),
            let second = scanner.readNumber(digitCount: 2),
            (1...12).contains(month), day >= 1, day <= CivilTime.daysInMonth(month, ofYear: year), hour < 24,
            minute < 60,
            second <= 60
        else { return nil }
        var fraction: Int64 = 0
        if scanner.consumeIfPresent(anyOf: ".") {
            guard let milliseconds = scanner.readFractionAsMilliseconds() else { return nil }
            fraction = milliseconds
        }
        guard let offset = scanner.readUTCOffsetMinutes(), scanner.isAtEnd else { return nil }
        let days = CivilTime.daysSinceEpoch(year: year, month: month, day: day)
        let minutes = days * 1440 + hour * 60 + minute - offset
        self.init(milliseconds: (minutes * 60 + second) * 1000 + fraction)
    }
}

/// Reads the components of an RFC 3339 date-time.
private struct Scanner {
    let text: [UInt8]
    var position = 0

    var isAtEnd: Bool { position == text.count }

    /// Reads a number of exactly `width` digits. Returns nil if the input does not continue with that many digits.
    mutating func readNumber(digitCount width: Int) -> Int64? {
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
    mutating func consumeIfPresent(anyOf bytes: String) -> Bool {
        guard position < text.count, bytes.utf8.contains(text[position]) else { return false }
        position += 1
        return true
    }

    /// Reads one or more digits of a fraction of a second, and returns their value in milliseconds. Returns nil if
    /// there is no digit.
    mutating func readFractionAsMilliseconds() -> Int64? {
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

    /// Reads `Z`, `+hh:mm` or `-hh:mm`, and returns the offset in minutes east of UTC. Returns nil for other input.
    mutating func readUTCOffsetMinutes() -> Int64? {
        if consumeIfPresent(anyOf: "Zz") { return 0 }
        let isWest = position < text.count && text[position] == UInt8(ascii: "-")
        guard consumeIfPresent(anyOf: "+-"), let hours = readNumber(digitCount: 2), consumeIfPresent(anyOf: ":"),
            let minutes = readNumber(digitCount: 2), hours < 24,
            minutes < 60
        else {
            return nil
        }
        return (isWest ? -1 : 1) * (hours * 60 + minutes)
    }
}

extension Timestamp {
    /// The day since 1970 and the millisecond within that day, in UTC.
    var dayAndMillisecond: (day: Int64, millisecond: Int64) {
        let (day, millisecond) = milliseconds.quotientAndRemainder(dividingBy: 86_400_000)
        return millisecond < 0 ? (day - 1, millisecond + 86_400_000) : (day, millisecond)
    }
}
