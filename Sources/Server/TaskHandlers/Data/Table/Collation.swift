import ApusTaskExecution

/// Compares the strings of a column by the numbers, dates or times that they represent. The cells themselves stay as
/// written.
struct Collation: Sendable {
    let format: ValueFormat
    let unit: ParsedValue.Unit
    /// Whether lexical order already equals value order, as for `2024-02-01`, so that no cell has to be parsed.
    var sortsLexically = false
    var firstYear: Int?

    /// Whether the values can be summed. Without a declared type, `1:30` could mean hours or minutes, so such times
    /// cannot.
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
        // A numeral may exceed the length limit of `TokenizedText`.
        return format.comparableValue(of: text, firstYear: firstYear) ?? Cell(number: Array(text.utf8)[...]) ?? cell
    }

    /// Converts a filter's operand for comparison with the cells. Returns nil if the operand is not valid in this
    /// collation.
    func filterOperand(_ cell: Cell) -> Cell? {
        guard case .text(var text) = cell else { return format.family == .numbers ? cell : nil }
        // Interpret two digits as a full hour.
        if format == .time, text.utf8.count == 2, text.utf8.allSatisfy(TokenizedText.isDigit) { text += ":00" }
        let parsed = TokenizedText(text.utf8).flatMap { format.parse($0, firstYear: firstYear) }
        // Lexical comparison also allows a prefix such as `2024-02`, but not a date in another format.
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
        /// Most values belong to one format family, but the example cells do not.
        case mixed(ValueFormat.Family, [Example])
        /// The example cell has a different value in each of the formats.
        case ambiguous([ValueFormat], Example)
        /// The example cell has a two-digit year whose century is unclear.
        case century(Example)
    }

    /// Returns the value by which `cell` is compared: its parsed value if the column has a collation, otherwise the
    /// cell itself.
    func comparableValue(of cell: Cell) -> Cell { collation?.comparableValue(of: cell) ?? cell }

    /// Throws if the order of the column's values is ambiguous.
    func requireUnambiguousOrder(_ location: String) throws(HandlerError) {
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
            // Suggest only cells that are displayed in full. The user has to copy longer ones from the input.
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
