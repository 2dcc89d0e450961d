import ApusTaskExecution

/// Compares the strings of a column by the numbers, dates or times that they represent. The cells themselves stay as
/// written.
struct Collation: Sendable {
    let format: ValueFormat
    let unit: ParsedValue.Unit
    /// Whether the strings sort correctly as plain text, as dates such as `2024-02-01` do. If true, cells are compared
    /// without parsing.
    var sortsLexically = false
    var firstYear: Int?

    /// Whether the values can be summed. Dates cannot be summed. Neither can times such as `1:30` in a column without a
    /// declared type, because they could mean hours or minutes.
    var isSummable: Bool {
        switch format.family {
        case .numbers: true
        case .dates: false
        case .times: unit != ParsedTime.twoPartUnit
        }
    }

    /// Converts a string cell to the value by which it is compared. A blank string, which occurs only in JSON input,
    /// becomes null.
    func comparableValue(of cell: Cell) -> Cell {
        guard case .text(let text) = cell else { return cell }
        if text.utf8.allSatisfy(CSVReader.isBlank) { return .null }
        if sortsLexically {
            return text.utf8.first.map(CSVReader.isBlank) == true ? .text(ColumnTyping.trimmed(text)) : cell
        }
        // Fall back to parsing a JSON number, because a long number may exceed the length limit of `TokenizedText`.
        return format.comparableValue(of: text, twoDigitYearStart: firstYear) ?? Cell(number: Array(text.utf8)[...])
            ?? cell
    }

    /// Converts a filter's operand to a value that can be compared with the column's cells. Returns nil if the operand
    /// is not in the column's format.
    func comparableValue(ofFilterOperand cell: Cell) -> Cell? {
        guard case .text(var text) = cell else { return format.family == .numbers ? cell : nil }
        // In a time column, interpret a two-digit operand as a full hour, so `14` means `14:00`.
        if format == .time, text.utf8.count == 2, text.utf8.allSatisfy(TokenizedText.isDigit) { text += ":00" }
        let parsed = TokenizedText(text.utf8).flatMap { format.parse($0, twoDigitYearStart: firstYear) }
        // This column is compared as plain text, so the operand can be any string, including a date prefix such as
        // `2024-02`. Reject only an operand that is a date in a different format than the column's.
        if sortsLexically { return parsed == nil && isDate(text) ? nil : cell }
        guard let parsed, format.family != .dates || unit.merged(with: parsed.unit) != nil else { return nil }
        return parsed.value
    }

    private func isDate(_ text: String) -> Bool {
        ValueFormat.dayFirst.comparableValue(of: text) != nil || ValueFormat.monthFirst.comparableValue(of: text) != nil
    }
}

extension Column {
    /// The reason why the order of a column's values cannot be determined.
    enum Ambiguity: Sendable {
        /// Most values are of one family (numbers, dates or times), but the example cells are not.
        case mixed(ValueFormat.Family, [Example])
        /// The example cell can be parsed in each of these formats, with a different value in each.
        case ambiguous([ValueFormat], Example)
        /// The example cell has a two-digit year whose century is unclear.
        case century(Example)
    }

    /// Returns the value by which `cell` is compared: its parsed value if the column has a collation, otherwise the
    /// cell itself.
    func comparableValue(of cell: Cell) -> Cell { collation?.comparableValue(of: cell) ?? cell }

    /// Throws if the order of the column's values is ambiguous.
    func requireUnambiguousOrder(errorLocation location: String) throws(HandlerError) {
        guard let ambiguity else { return }
        throw .invalidPayload("\(location): column \"\(name)\" \(explanation(of: ambiguity))")
    }

    private func explanation(of ambiguity: Ambiguity) -> String {
        switch ambiguity {
        case .mixed(let family, let outliers):
            let what =
                family == .numbers
                ? "too large or not formatted like the other numbers" : "not formatted like the other \(family)"
            let times = family == .times ? "\"types\": {\"\(name)\": \"time\"} if 1:30 means hours and minutes, " : ""
            // The error message suggests cell values for the `missing` option. Leave out the values that are truncated
            // for display, which the user must copy from the input instead.
            let short = outliers.map(\.cell.displayText).filter { $0.hasSuffix("\"") }
            let cells = short.isEmpty ? "the full cell text" : short.joined(separator: ", ")
            return
                "would be sorted as text, because \(outliers.first?.displayText ?? "one value") is \(what); in "
                + "payload.input, set \(times)\"missing\": [\(cells)] to treat it as a missing value, or "
                + "\"types\": {\"\(name)\": \"text\"} to sort as text"
        case .ambiguous(let formats, let cell):
            let option = formats[0].family == .numbers ? "decimal" : "dates"
            let choices = formats.map { "\"\(option)\": \"\($0.rawValue)\"" }.joined(separator: " or ")
            return "contains the ambiguous value \(cell.displayText); set \(choices) in payload.input"
        case .century(let cell):
            return
                "contains \(cell.displayText), which has a two-digit year; set \"first_year\" in payload.input "
                + "(for example, \"first_year\": 1930 covers 1930 to 2029)"
        }
    }
}
