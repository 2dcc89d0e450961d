import ApusTaskExecution

/// The options that determine the types of a table's columns, and the type inference steps that CSV and JSON input
/// share.
///
/// A reader first passes each column's values to a `ColumnTally`, which collects statistics. The reader then calls
/// `inferColumns`, and finally converts the cells of the columns that have a declared type.
struct ColumnTyping: Sendable {
    var types: [String: ColumnType] = [:]  // Bound: at most `HandlerLimits.dataColumns` entries.
    var conventions = ColumnTally.Conventions()
    /// The strings that represent a missing value.
    var missing: Set<String> = []  // Bound: at most `HandlerLimits.dataClauses` entries.

    /// Returns a field without surrounding whitespace, or nil if it is empty or listed in `missing`.
    func nonMissingValue(_ field: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
        var field = field
        while let last = field.last, CSVReader.isBlank(last) { field.removeLast() }
        while let first = field.first, CSVReader.isBlank(first) { field.removeFirst() }
        if field.isEmpty || !missing.isEmpty && missing.contains(String(decoding: field, as: UTF8.self)) { return nil }
        return field
    }

    /// Returns an empty `ColumnTally`, which collects the statistics for inferring the type of the column `name`.
    ///
    /// - Parameter wantedColumns: The names of the columns that the query uses. Nil selects all columns.
    func makeTally(forColumnNamed name: String, wantedColumns: Set<String>?) -> ColumnTally {
        ColumnTally(
            name: name, type: types[name], isWanted: name.isEmpty || wantedColumns?.contains(name) ?? true, conventions)
    }

    /// Infers the type of each column from the statistics in its tally.
    ///
    /// - Parameter tallyAllColumns: Returns the tallies of all columns, including those that the query does not use. It
    ///   is called when a number is ambiguous, because another column may show that the input uses a decimal comma.
    func inferColumns(from tallies: [ColumnTally], tallyAllColumns: () throws -> [ColumnTally]) throws -> [Column] {
        let hasDecimalCommaElsewhere =
            try tallies.contains { $0.hasUncertainPoint } && conventions.decimal == nil
            && tallyAllColumns().contains { $0.hasDecimalComma }
        let columns = tallies.map { $0.inferColumn(conventions, hasDecimalCommaElsewhere: hasDecimalCommaElsewhere) }
        for name in types.keys.indexSorted() {
            _ = try Column.index(ofColumnNamed: name, in: columns, errorLocation: "payload.input.types")
        }
        return columns
    }

    /// Converts the text of a cell to the type that is declared for its column.
    func convertCellText(
        _ text: String, to type: ColumnType, in column: Column, rowNumber: Int, errorLocation location: String
    ) throws(HandlerError) -> Cell {
        if type == .text { return .text(text) }
        if type == .date { try column.requireUnambiguousOrder(errorLocation: location) }
        let format = column.collation?.format ?? conventions.defaultFormat(for: type)
        if let tokenized = TokenizedText(text.utf8),
            let parsed = format.parse(tokenized, twoDigitYearStart: conventions.firstYear)
        {
            switch type {
            case .number: return parsed.value
            case .date: return .text(ParsedDate(tokenized, format, firstYear: conventions.firstYear)?.text ?? text)
            case .time, .text: return .text(Self.trimmed(text))
            }
        }
        throw .invalidPayload(
            "\(location): column \"\(column.name)\" must contain \(format.family), but row \(rowNumber) has "
                + "\(Cell.text(text).displayText); if that marks a missing value, set \"missing\": "
                + "[\(Cell.text(text).displayText)]")
    }

    /// The characters trimmed from values. Excludes line breaks, with which a quoted field may legitimately start or
    /// end.
    static let blanks: Set<Character> = [" ", "\t", "\u{A0}"]

    static func trimmed(_ text: String, removing blanks: Set<Character> = blanks) -> String {
        guard let first = text.first, let last = text.last, blanks.contains(first) || blanks.contains(last) else {
            return text
        }
        var remaining = text[...]
        while let first = remaining.first, blanks.contains(first) { remaining.removeFirst() }
        while let last = remaining.last, blanks.contains(last) { remaining.removeLast() }
        return String(remaining)
    }
}
