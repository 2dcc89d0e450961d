/// A format in which people and spreadsheets write numbers, dates or times.
///
/// A string has at most one value in each format. A column uses a format that can parse all of its strings.
enum ValueFormat: String, CaseIterable, Sendable {
    /// Numbers with a decimal point.
    case decimalPoint = "."
    case decimalComma = ","
    /// Dates that start with the year. The three date orders matter only if no four-digit year or month name determines
    /// the order.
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
    /// - Parameter firstYear: The start of the window for two-digit years (see `ParsedDate`).
    func parse(_ text: TokenizedText, firstYear: Int? = nil) -> ParsedValue? {
        switch self {
        case .decimalPoint: NumberParser.parse(text, decimal: UInt8(ascii: "."))
        case .decimalComma: NumberParser.parse(text, decimal: UInt8(ascii: ","))
        case .yearFirst, .dayFirst, .monthFirst: ParsedDate(text, self, firstYear: firstYear)?.parsedValue
        case .time: ParsedTime(text.parts[...])?.parsedValue
        }
    }

    /// Returns the number by which `text` is compared or summed, or nil if it is not in this format.
    func comparableValue(of text: String, firstYear: Int? = nil) -> Cell? {
        TokenizedText(text.utf8).flatMap { parse($0, firstYear: firstYear)?.value }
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
        /// A currency. It is compatible with `none`, because accounts often show it only in the first row and in
        /// totals.
        case currency(String)
        /// Any other unit, such as `%` or `km`, or the precision of a date.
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
