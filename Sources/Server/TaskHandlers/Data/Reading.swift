/// A way to read the texts of a column as people and spreadsheets write numbers, dates and times.
///
/// Each text has at most one meaning in each reading. A column is read as what all of its texts can be.
enum Reading: String, CaseIterable, Sendable {
    /// Numbers whose decimal sign is a point.
    case point = "."
    case comma = ","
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
        case .point, .comma: .numbers
        case .yearFirst, .dayFirst, .monthFirst: .dates
        case .time: .times
        }
    }

    /// - Parameter firstYear: see `WrittenDate`.
    func meaning(of text: WrittenText, firstYear: Int? = nil) -> Meaning? {
        switch self {
        case .point: WrittenNumber.meaning(of: text, decimal: UInt8(ascii: "."))
        case .comma: WrittenNumber.meaning(of: text, decimal: UInt8(ascii: ","))
        case .yearFirst, .dayFirst, .monthFirst: WrittenDate(text, self, firstYear: firstYear)?.meaning
        case .time: WrittenTime(text.parts[...])?.meaning
        }
    }

    /// By which a text is compared, and added up if it is a number.
    func value(of text: String, firstYear: Int? = nil) -> Cell? {
        WrittenText(text.utf8).flatMap { meaning(of: $0, firstYear: firstYear)?.value }
    }
}

/// What a text stands for.
struct Meaning: Sendable {
    /// A number, by which it is ordered among those of its unit.
    var value: Cell
    var unit = Unit.none
    /// Whether a year of two digits may as well be one of another century.
    var hasOtherCentury = false

    /// What has to be the same in a whole column, or its values do not compare.
    enum Unit: Hashable, Sendable {
        case none
        /// Accounts write it in the first row and beside totals only.
        case currency(String)
        /// `%`, `km`; or the precision of a date.
        case other(String)

        /// Nil: they do not go together.
        func joined(with other: Unit) -> Unit? {
            switch (self, other) {
            case (.none, .currency): other
            case (.currency, .none): self
            default: self == other ? self : nil
            }
        }
    }
}
