/// A time of day or a duration parsed from text, such as `9:05`, `13:05:00.5`, `9:05 PM`, `14h30` or `27:30:00`.
struct ParsedTime: Sendable {
    /// The unit of a time with only two parts, such as `1:30`. It has its own unit because such a time can mean either
    /// hours and minutes, or minutes and seconds.
    static let twoPartUnit = ParsedValue.Unit.other("minutes")

    /// The hours, minutes and optional seconds. `9 PM` is stored as 21 and 0.
    private var numbers: [Int] = []
    /// The digits of the fractional seconds, as written.
    private(set) var fraction = ""
    private var hasMeridiem = false

    /// Parses a time from tokens. Returns nil unless the tokens form exactly one time.
    init?(_ parts: ArraySlice<TokenizedText.Part>) {
        var remaining = parts
        guard let hour = remaining.popFirst(), let first = hour.number, [0, 0x20].contains(hour.separator) else {
            return nil
        }
        numbers = [first]
        while let part = remaining.first, let number = part.number {
            if part.separator == UInt8(ascii: ":"), numbers.count < 3 {
                guard part.digits.count <= 2, number < 60 || number == 60 && numbers.count == 2 else { return nil }
                numbers.append(number)
            } else if Self.isFractionalSecond(part, precedingNumberCount: numbers.count), fraction.isEmpty {
                fraction = String(decoding: part.digits, as: UTF8.self)
            } else {
                return nil
            }
            remaining.removeFirst()
        }
        if let meridiem = remaining.popFirst() {
            guard meridiem.word == "am" || meridiem.word == "pm", (1...12).contains(first), remaining.isEmpty else {
                return nil
            }
            hasMeridiem = true
            numbers[0] = first % 12 + (meridiem.word == "pm" ? 12 : 0)
            if numbers.count == 1 { numbers.append(0) }
        }
        guard numbers.count > 1 else { return nil }
        // Only seconds have a fraction, so `58:30.5` means minutes and seconds.
        if !fraction.isEmpty, numbers.count == 2 { numbers.insert(0, at: 0) }
    }

    /// Returns whether a token is the fraction of a second, as in `30.5`, `30,5` or `30:989`.
    private static func isFractionalSecond(_ part: TokenizedText.Part, precedingNumberCount count: Int) -> Bool {
        switch part.separator {
        case UInt8(ascii: "."), UInt8(ascii: ","): count > 1
        case UInt8(ascii: ":"): count == 3 && part.digits.count == 3
        default: false
        }
    }

    private func zeroPadded(_ number: Int) -> String { number < 10 ? "0\(number)" : "\(number)" }

    /// The time formatted as `13:05:00`. Nil if it is 24 hours or more.
    var timeOfDay: String? {
        guard numbers[0] < 24 else { return nil }
        return (numbers + [0]).prefix(3).map(zeroPadded).joined(separator: ":")
            + (fraction.isEmpty ? "" : "." + fraction)
    }

    var seconds: Int { zip(numbers, [3600, 60, 1]).reduce(0) { $0 + $1.0 * $1.1 } }

    /// Combines whole seconds and the digits after the decimal point into an exact numeric cell. Returns nil if they do
    /// not form a valid number.
    static func exactSecondsCell(wholeSeconds: Int, fractionDigits: String) -> Cell? {
        fractionDigits.allSatisfy { $0 == "0" }
            ? .integer(Int64(wholeSeconds)) : Cell(number: Array("\(wholeSeconds).\(fractionDigits)".utf8)[...])
    }

    var parsedValue: ParsedValue? {
        let unit = hasMeridiem || numbers.count == 3 ? .other("seconds") : Self.twoPartUnit
        return Self.exactSecondsCell(wholeSeconds: seconds, fractionDigits: fraction).map {
            ParsedValue(value: $0, unit: unit)
        }
    }
}
