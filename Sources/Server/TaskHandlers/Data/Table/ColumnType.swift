/// A column type that a query can declare in `types`.
enum ColumnType: String, CaseIterable, Sendable {
    case text
    case number
    case date
    case time

    /// The formats in which values of this type can be written, most likely first.
    var candidateFormats: [ValueFormat] {
        switch self {
        case .text: []
        case .number: [.decimalPoint, .decimalComma]
        case .date: [.yearFirst, .dayFirst, .monthFirst]
        case .time: [.time]
        }
    }
}

/// The order of day, month and year in dates.
enum DateOrder: String, CaseIterable, Sendable {
    case dayFirst = "dmy"
    case monthFirst = "mdy"
    case yearFirst = "ymd"

    var format: ValueFormat {
        switch self {
        case .dayFirst: .dayFirst
        case .monthFirst: .monthFirst
        case .yearFirst: .yearFirst
        }
    }
}
