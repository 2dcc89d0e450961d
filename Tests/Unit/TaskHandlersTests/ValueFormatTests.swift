import ApusPrimitives
import Testing

@testable import ApusTaskHandlers

/// Tests that values formatted in many styles are parsed back to the original values and are ordered by value.
@Suite struct ValueFormatTests {
    /// The number format of a locale or program.
    struct NumberStyle: Sendable, CustomTestStringConvertible {
        var format = ValueFormat.decimalPoint
        var group = ""
        /// The number of digits in each group except the last, which has three.
        var groupSize = 3
        var decimals = 2
        /// The patterns for non-negative and negative values, in which `#` stands for the digits.
        var positive = "#"
        var negative = "-#"

        var testDescription: String { positive + group + format.rawValue + negative }

        /// Formats a number in this style.
        /// - Parameter value: The number, in units of the last decimal place.
        func text(_ value: Int) -> String {
            let digits = String(value.magnitude)
            let padded = String(repeating: "0", count: max(0, decimals + 1 - digits.count)) + digits
            var whole = String(padded.dropLast(decimals))
            var groups: [String] = []
            while !group.isEmpty, whole.count > (groups.isEmpty ? 3 : groupSize) {
                groups.insert(String(whole.suffix(groups.isEmpty ? 3 : groupSize)), at: 0)
                whole.removeLast(groups[0].count)
            }
            let written = ([whole] + groups).joined(separator: group)
            let fraction = decimals == 0 ? "" : format.rawValue + padded.suffix(decimals)
            return (value < 0 ? negative : positive).replacing("#", with: written + fraction)
        }
    }

    static let numberStyles = [
        NumberStyle(), NumberStyle(group: ","), NumberStyle(group: ",", decimals: 0),
        NumberStyle(format: .decimalComma, group: "."),
        NumberStyle(format: .decimalComma, group: "\u{202F}"),
        NumberStyle(format: .decimalComma, group: "\u{A0}", positive: "#\u{A0}€", negative: "\u{2212}#\u{A0}€"),
        NumberStyle(group: "’"), NumberStyle(group: "'", positive: "CHF #", negative: "CHF -#"),
        NumberStyle(group: ",", groupSize: 2, positive: "₹#", negative: "-₹#"),
        NumberStyle(group: ",", positive: "$#", negative: "($#)"),
        NumberStyle(group: ",", positive: " $ # ", negative: " $ (#)"),
        NumberStyle(format: .decimalComma, group: ".", positive: "# EUR", negative: "#- EUR"),
        NumberStyle(group: ",", negative: "#-"),
        NumberStyle(decimals: 1, positive: "#%", negative: "-#%"),
        NumberStyle(format: .decimalComma, decimals: 1, positive: "# %", negative: "\u{2013}# %"),
        NumberStyle(format: .decimalComma, group: ".", positive: "R$ #", negative: "-R$ #"),
        NumberStyle(format: .decimalComma, group: " ", positive: "# zł", negative: "-# zł"),
        NumberStyle(format: .decimalComma, positive: "+#", negative: "-#"),
        NumberStyle(decimals: 3, positive: "# km", negative: "-# km"),
    ]

    @Test(arguments: numberStyles) func formattedNumbersAreParsedAndOrdered(style: NumberStyle) throws {
        var generator = SeededGenerator(seed: 11)
        var last: (value: Int, read: Cell)?
        for _ in 0..<300 {
            let digits = Int.random(in: 1...12, using: &generator)
            var limit = 1
            for _ in 0..<digits { limit *= 10 }
            let value = Int.random(in: -limit...limit, using: &generator)
            let text = style.text(value)
            let read = try #require(style.format.comparableValue(of: text), "\(text)")
            let scale = [1, 10, 100, 1000][style.decimals]
            #expect(
                read
                    == Cell(
                        number: Array(
                            "\(value < 0 ? "-" : "")\(value.magnitude / UInt(scale)).\(String(1000 + Int(value.magnitude % UInt(scale)) * (1000 / scale)).dropFirst())"
                                .utf8)[...]), "\(text)")
            if let last { #expect(Cell.precedes(last.read, read) == (last.value < value), "\(text)") }
            last = (value, read)
        }
    }

    /// Date patterns, made of `YYYY`, `YY`, `MM`, `M`, `DD`, `D`, and `N` for the month name.
    static let dateStyles: [(reading: ValueFormat, form: String, months: String)] = [
        (.yearFirst, "YYYY-MM-DD", ""), (.yearFirst, "YYYY/M/D", ""), (.yearFirst, "YYYY. M. D.", ""),
        (.yearFirst, "YYYY年M月D日", ""),
        (.dayFirst, "DD.MM.YYYY", ""), (.dayFirst, "D/M/YYYY", ""), (.dayFirst, "DD-MM-YY", ""),
        (.monthFirst, "M/D/YYYY", ""), (.monthFirst, "MM/DD/YY", ""),
        (.yearFirst, "YY-MM-DD", ""), (.dayFirst, "D-N-YY", "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec"),
        (
            .yearFirst, "N D, YYYY",
            "January February March April May June July August September October November December"
        ),
        (.yearFirst, "D. N YYYY", "Januar Februar März April Mai Juni Juli August September Oktober November Dezember"),
        (.yearFirst, "D N YYYY", "janv. févr. mars avr. mai juin juil. août sept. oct. nov. déc."),
        (
            .yearFirst, "D de N de YYYY",
            "enero febrero marzo abril mayo junio julio agosto septiembre octubre noviembre diciembre"
        ),
        (
            .yearFirst, "D N YYYY",
            "gennaio febbraio marzo aprile maggio giugno luglio agosto settembre ottobre novembre dicembre"
        ),
        (
            .yearFirst, "D de N de YYYY",
            "janeiro fevereiro março abril maio junho julho agosto setembro outubro novembro dezembro"
        ),
        (
            .yearFirst, "D N YYYY",
            "januari februari maart april mei juni juli augustus september oktober november december"
        ),
        (
            .yearFirst, "D N YYYY",
            "stycznia lutego marca kwietnia maja czerwca lipca sierpnia września października listopada grudnia"
        ),
        (.yearFirst, "D N YYYY", "ledna února března dubna května června července srpna září října listopadu prosince"),
        (.yearFirst, "D N YYYY", "Ocak Şubat Mart Nisan Mayıs Haziran Temmuz Ağustos Eylül Ekim Kasım Aralık"),
        (.yearFirst, "D N YYYY", "января февраля марта апреля мая июня июля августа сентября октября ноября декабря"),
    ]

    @Test(arguments: dateStyles.indices) func formattedDatesAreParsedAndOrdered(style: Int) throws {
        let (format, form, names) = Self.dateStyles[style]
        let months = names.split(separator: " ").map(String.init)
        var generator = SeededGenerator(seed: 12)
        var last: (value: Int, read: Cell)?
        for _ in 0..<300 {
            let (year, month, day) = (
                Int.random(in: 1969...2068, using: &generator), Int.random(in: 1...12, using: &generator),
                Int.random(in: 1...28, using: &generator)
            )
            func padded(_ number: Int) -> String { String(100 + number % 100).suffix(2).description }
            let text = form.replacing("YYYY", with: "\(year)").replacing("YY", with: padded(year))
                .replacing("MM", with: padded(month)).replacing("M", with: "\(month)")
                .replacing("DD", with: padded(day)).replacing("D", with: "\(day)")
                .replacing("N", with: months.isEmpty ? "" : months[month - 1])
            let written = try #require(TokenizedText(text.utf8).flatMap { ParsedDate($0, format) }, "\(text)")
            #expect(written.text == "\(year)-\(padded(month))-\(padded(day))", "\(text)")
            let read = try #require(written.parsedValue?.value)
            let value = year * 10_000 + month * 100 + day
            if let last { #expect(Cell.precedes(last.read, read) == (last.value < value), "\(text)") }
            last = (value, read)
        }
    }

    @Test func formattedTimesAreParsed() throws {
        var generator = SeededGenerator(seed: 13)
        for _ in 0..<500 {
            let seconds = Int.random(in: 0..<400_000, using: &generator)
            let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60)
            func padded(_ number: Int) -> String { (number < 10 ? "0" : "") + "\(number)" }
            #expect(
                ValueFormat.time.comparableValue(of: "\(hour):\(padded(minute)):\(padded(second))")
                    == .integer(Int64(seconds)))
            #expect(
                ValueFormat.time.comparableValue(of: "\(padded(hour)):\(padded(minute))")
                    == .integer(Int64(seconds - second)))
            let half = "\(hour % 12 == 0 ? 12 : hour % 12):\(padded(minute)) \(hour % 24 < 12 ? "AM" : "p.m.")"
            #expect(ValueFormat.time.comparableValue(of: half) == .integer(Int64(seconds % 86_400 - second)), "\(half)")
        }
    }

    /// All inputs denote the same instant in different time zones.
    @Test(arguments: [
        "2026-01-31T13:05:00Z", "2026-01-31 14:05:00+01:00", "2026-01-31T08:05:00.000-0500", "31 Jan 2026 13:05:00 GMT",
        "1/31/2026 1:05 PM UTC",
        "2026-02-01T01:05+12",
    ])
    func timeZoneOffsetsAreNormalized(text: String) {
        #expect(
            ValueFormat.monthFirst.comparableValue(of: text)
                == ValueFormat.yearFirst.comparableValue(of: "2026-01-31T13:05:00Z"))
    }

    @Test func randomCellsNeverTrap() {
        var generator = SeededGenerator(seed: 14)
        let alphabet =
            Array("0123456789,.-/:' ()%$€+eETZapmQ\u{A0}年月").map(String.init) + ["Jan", "2024", "999999999999", "12:"]
        for _ in 0..<20_000 {
            let length = Int.random(in: 0...8, using: &generator)
            let text = (0..<length).compactMap { _ in alphabet.randomElement(using: &generator) }.joined()
            guard let written = TokenizedText(text.utf8) else { continue }
            for format in ValueFormat.allCases {
                guard let meaning = format.parse(written) else { continue }
                #expect(meaning.value.double != nil, "\(text)")
            }
        }
    }

    @Test(arguments: [
        "1,23", "12,3456", "1,2345,678", "0,123", "1.234,5", "--5", "9A", "0_CH", "$", "1,234.5.6", "(5", "5 (p)", "5*",
        "A9",
        "1-2", "+-5", "<5", "1 234,567.8",
    ])
    func invalidNumbersAreRejected(text: String) {
        #expect(ValueFormat.decimalPoint.comparableValue(of: text) == nil)
    }

    @Test(arguments: [
        "31.02.2024", "2024-13-01", "1/2", "12.5", "10.0.0.1", "2024", "1/2-2024", "32 Jan 2024", "5 Toyota 2024",
        "2024-01-31 25:00", "2024-01-31*",
    ])
    func invalidDatesAreRejected(text: String) {
        for order in [ValueFormat.dayFirst, .monthFirst, .yearFirst] { #expect(order.comparableValue(of: text) == nil) }
    }
}
