import ApusTaskExecution

/// The options that decide the types of a table's columns, and the steps of type inference that CSV and JSON input share.
///
/// A reader passes each value of a column to a `ColumnTally`, turns the tallies into columns, and converts the cells of the
/// columns whose type is declared.
struct ColumnTyping: Sendable {
    var types: [String: ColumnType] = [:]  // Bound: `HandlerLimits.dataColumns`.
    var conventions = ColumnTally.Conventions()
    /// The strings that represent a missing value.
    var missing: Set<String> = []  // Bound: `HandlerLimits.dataClauses`.

    /// Returns a field without surrounding whitespace, or nil if it is empty or listed in `missing`.
    func nonMissingValue(_ field: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
        var field = field
        while let last = field.last, CSVReader.isBlank(last) { field.removeLast() }
        while let first = field.first, CSVReader.isBlank(first) { field.removeFirst() }
        if field.isEmpty || !missing.isEmpty && missing.contains(String(decoding: field, as: UTF8.self)) { return nil }
        return field
    }

    /// Returns an empty tally for a column.
    ///
    /// - Parameter wanted: The names of the columns that the query uses. Nil selects all columns.
    func makeTally(for name: String, wanted: Set<String>?) -> ColumnTally {
        ColumnTally(
            name: name, type: types[name], isWanted: name.isEmpty || wanted?.contains(name) ?? true, conventions)
    }

    /// Infers the columns from their tallies.
    ///
    /// - Parameter allTallies: Also tallies the columns that the query does not use, which may reveal a decimal comma.
    func inferColumns(of tallies: [ColumnTally], allTallies: () throws -> [ColumnTally]) throws -> [Column] {
        let hasDecimalCommaElsewhere =
            try tallies.contains { $0.hasUncertainPoint } && conventions.decimal == nil
            && allTallies().contains { $0.hasDecimalComma }
        let columns = tallies.map { $0.inferColumn(conventions, hasDecimalCommaElsewhere: hasDecimalCommaElsewhere) }
        for name in types.keys.sorted() { _ = try Column.index(of: name, in: columns, "payload.input.types") }
        return columns
    }

    /// Converts the text of a cell to the type that is declared for its column.
    func convert(
        _ text: String, to type: ColumnType, in column: Column, row: Int, at location: String
    ) throws(HandlerError) -> Cell {
        if type == .text { return .text(text) }
        if type == .date { try column.requireUnambiguousOrder(location) }
        let format = column.collation?.format ?? conventions.defaultFormat(for: type)
        if let tokenized = TokenizedText(text.utf8),
            let parsed = format.parse(tokenized, firstYear: conventions.firstYear)
        {
            switch type {
            case .number: return parsed.value
            case .date: return .text(ParsedDate(tokenized, format, firstYear: conventions.firstYear)?.text ?? text)
            case .time, .text: return .text(Self.trimmed(text))
            }
        }
        throw .invalidPayload(
            "\(location): column \"\(column.name)\" must contain \(format.family), but row \(row) has "
                + "\(Cell.text(text).displayText); if that marks a missing value, set \"missing\": "
                + "[\(Cell.text(text).displayText)]")
    }

    /// The characters trimmed from values. Excludes line breaks, with which a quoted field may legitimately start or
    /// end.
    static let blanks: Set<Character> = [" ", "\t", "\u{A0}"]

    static func trimmed(_ text: String, of blanks: Set<Character> = blanks) -> String {
        guard let first = text.first, let last = text.last, blanks.contains(first) || blanks.contains(last) else {
            return text
        }
        var remaining = text[...]
        while let first = remaining.first, blanks.contains(first) { remaining.removeFirst() }
        while let last = remaining.last, blanks.contains(last) { remaining.removeLast() }
        return String(remaining)
    }
}
