/// What a column is said to be.
enum ColumnType: String, CaseIterable, Sendable {
    case text
    case number
    case date
    case time

    /// What its texts may be read as; those that are likelier come first.
    var candidateFormats: [ValueFormat] {
        switch self {
        case .text: []
        case .number: [.decimalPoint, .decimalComma]
        case .date: [.yearFirst, .dayFirst, .monthFirst]
        case .time: [.time]
        }
    }
}

/// The order in which dates are written.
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
