import ApusTaskExecution

/// The options that decide the types of a table's columns, and the steps of type inference that CSV and JSON input share.
///
/// A reader passes each value of a column to a `ColumnTally`, turns the tallies into columns, and converts the cells of the
/// columns whose type is declared.
struct ColumnTyping: Sendable {
    var types: [String: ColumnType] = [:]  // Bound: `HandlerLimits.dataColumns`.
    var conventions = ColumnTally.Conventions()
    /// Texts that stand for no value.
    var missing: Set<String> = []  // Bound: `HandlerLimits.dataClauses`.

    /// A field without its surrounding blanks. Nil if it is empty or listed in `missing`.
    func value(_ field: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
        var field = field
        while let last = field.last, CSVReader.isBlank(last) { field.removeLast() }
        while let first = field.first, CSVReader.isBlank(first) { field.removeFirst() }
        if field.isEmpty || !missing.isEmpty && missing.contains(String(decoding: field, as: UTF8.self)) { return nil }
        return field
    }

    /// - Parameter wanted: names of the columns that the query uses; nil: all.
    func tally(for name: String, wanted: Set<String>?) -> ColumnTally {
        ColumnTally(
            name: name, type: types[name], isWanted: name.isEmpty || wanted?.contains(name) ?? true, conventions)
    }

    /// - Parameter allTallies: also tallies the columns that the query does not use, which may reveal a decimal comma.
    func columns(of tallies: [ColumnTally], allTallies: () throws -> [ColumnTally]) throws -> [Column] {
        let besideCommas =
            try tallies.contains { $0.hasUncertainPoint } && conventions.decimal == nil
            && allTallies().contains { $0.hasDecimalComma }
        let columns = tallies.map { $0.column(conventions, besideCommas: besideCommas) }
        for name in types.keys.sorted() { _ = try Column.index(of: name, in: columns, "payload.input.types") }
        return columns
    }

    /// Converts the text of a cell to the type that is declared for its column.
    func convert(
        _ text: String, to type: ColumnType, in column: Column, row: Int, at place: String
    ) throws(HandlerError) -> Cell {
        if type == .text { return .text(text) }
        if type == .date { try column.checkOrder(place) }
        let reading = column.scale?.reading ?? conventions.reading(of: type)
        if let written = WrittenText(text.utf8),
            let meaning = reading.meaning(of: written, firstYear: conventions.firstYear)
        {
            switch type {
            case .number: return meaning.value
            case .date: return .text(WrittenDate(written, reading, firstYear: conventions.firstYear)?.text ?? text)
            case .time, .text: return .text(Self.trimmed(text))
            }
        }
        throw .invalidPayload(
            "\(place): column \"\(column.name)\" must contain \(reading.family), but row \(row) has "
                + "\(Cell.text(text).shown); if that marks a missing value, set \"missing\": "
                + "[\(Cell.text(text).shown)]")
    }

    /// Not line ends, which a quoted text may begin or end with.
    static let blanks: Set<Character> = [" ", "\t", "\u{A0}"]

    static func trimmed(_ text: String, of blanks: Set<Character> = blanks) -> String {
        guard let first = text.first, let last = text.last, blanks.contains(first) || blanks.contains(last) else {
            return text
        }
        var rest = text[...]
        while let first = rest.first, blanks.contains(first) { rest.removeFirst() }
        while let last = rest.last, blanks.contains(last) { rest.removeLast() }
        return String(rest)
    }
}
