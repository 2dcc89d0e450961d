/// A way to read the texts of a column as people and spreadsheets write numbers, dates and times.
///
/// Each text has at most one meaning in each reading. A column is read as what all of its texts can be.
enum ValueFormat: String, CaseIterable, Sendable {
    /// Numbers whose decimal sign is a point.
    case decimalPoint = "."
    case decimalComma = ","
    /// Dates: which number comes first, where that is not told by a year of four digits or a month's name.
    case yearFirst = "ymd"
    case dayFirst = "dmy"
    case monthFirst = "mdy"
    /// Times of a day, and durations of any length.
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

    /// - Parameter firstYear: see `WrittenDate`.
    func parse(_ text: TokenizedText, firstYear: Int? = nil) -> ParsedValue? {
        switch self {
        case .decimalPoint: NumberParser.parse(text, decimal: UInt8(ascii: "."))
        case .decimalComma: NumberParser.parse(text, decimal: UInt8(ascii: ","))
        case .yearFirst, .dayFirst, .monthFirst: ParsedDate(text, self, firstYear: firstYear)?.parsedValue
        case .time: ParsedTime(text.parts[...])?.parsedValue
        }
    }

    /// By which a text is compared, and added up if it is a number.
    func comparableValue(of text: String, firstYear: Int? = nil) -> Cell? {
        TokenizedText(text.utf8).flatMap { parse($0, firstYear: firstYear)?.value }
    }
}

/// What a text stands for.
struct ParsedValue: Sendable {
    /// A number, by which it is ordered among those of its unit.
    var value: Cell
    var unit = Unit.none
    /// Whether a year of two digits may as well be one of another century.
    var hasAmbiguousCentury = false

    /// What has to be the same in a whole column, or its values do not compare.
    enum Unit: Hashable, Sendable {
        case none
        /// Accounts write it in the first row and beside totals only.
        case currency(String)
        /// `%`, `km`; or the precision of a date.
        case other(String)

        /// Nil: they do not go together.
        func merged(with other: Unit) -> Unit? {
            switch (self, other) {
            case (.none, .currency): other
            case (.currency, .none): self
            default: self == other ? self : nil
            }
        }
    }
}
