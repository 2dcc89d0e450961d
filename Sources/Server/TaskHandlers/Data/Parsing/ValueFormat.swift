/// A format in which people and spreadsheets write numbers, dates or times.
///
/// A string has at most one value in each format. A column uses a format that can parse all of its strings.
enum ValueFormat: String, CaseIterable, Sendable {
    /// Numbers with a decimal point.
    case decimalPoint = "."
    case decimalComma = ","
    /// Dates in the order year, month, day. The order is used only for dates in which no four-digit year or month name
    /// reveals it.
    case yearFirst = "ymd"
    case dayFirst = "dmy"
    case monthFirst = "mdy"
    /// Times of day, and durations of any length.
    case time

    enum Family: Int, CaseIterable, Sendable {
        case numbers
        case dates
        case times
    }

    var family: Family {
        switch self {
        case .decimalPoint, .decimalComma: .numbers
        case .yearFirst, .dayFirst, .monthFirst: .dates
        case .time: .times
        }
    }

    /// Parses `text`, or returns nil if it is not in this format.
    ///
    /// - Parameter twoDigitYearStart: The first year of the 100-year window for two-digit years. Nil means 1969.
    func parse(_ text: TokenizedText, twoDigitYearStart: Int? = nil) -> ParsedValue? {
        switch self {
        case .decimalPoint: NumberParser.parse(text, decimalSeparator: UInt8(ascii: "."))
        case .decimalComma: NumberParser.parse(text, decimalSeparator: UInt8(ascii: ","))
        case .yearFirst, .dayFirst, .monthFirst: ParsedDate(text, self, firstYear: twoDigitYearStart)?.parsedValue
        case .time: ParsedTime(text.parts[...])?.parsedValue
        }
    }

    /// Returns the number by which `text` is compared or summed, or nil if it is not in this format.
    func comparableValue(of text: String, twoDigitYearStart: Int? = nil) -> Cell? {
        TokenizedText(text.utf8).flatMap { parse($0, twoDigitYearStart: twoDigitYearStart)?.value }
    }
}

/// The numeric value and unit of a parsed string.
struct ParsedValue: Sendable {
    /// The number that orders this value among values with the same unit.
    var value: Cell
    var unit = Unit.none
    /// Whether the value has a two-digit year that could equally belong to another century.
    var hasAmbiguousCentury = false

    /// The unit of a value. The values of a column are comparable only if their units are compatible.
    enum Unit: Hashable, Sendable {
        case none
        /// A currency. Amounts with a currency are comparable with plain numbers, because financial tables often show
        /// the currency only in the first row and in totals.
        case currency(String)
        /// A unit that is not a currency, such as `%` or `km`. For a date, the unit names its precision, such as days
        /// or months.
        case other(String)

        /// Returns the common unit, or nil if the two units are incompatible.
        func merged(with other: Unit) -> Unit? {
            switch (self, other) {
            case (.none, .currency): other
            case (.currency, .none): self
            default: self == other ? self : nil
            }
        }
    }
}
