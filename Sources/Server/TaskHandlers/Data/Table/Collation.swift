import ApusTaskExecution

/// What the texts of a column are compared by, if not by their letters. They stay as they are written.
struct Collation: Sendable {
    let format: ValueFormat
    let unit: ParsedValue.Unit
    /// Their letters are in the same order, so that none has to be read: `2024-02-01`.
    var sortsLexically = false
    var firstYear: Int?

    /// Whether a sum says something. Nobody knows whether `1:30` and `2:15` are hours or minutes, unless it is said.
    var isSummable: Bool {
        switch format.family {
        case .numbers: true
        case .dates: false
        case .times: unit != ParsedTime.twoPartUnit
        }
    }

    /// A number in place of a text. A blank text, which only JSON input has, is null.
    func comparableValue(of cell: Cell) -> Cell {
        guard case .text(let text) = cell else { return cell }
        if text.utf8.allSatisfy(CSVReader.isBlank) { return .null }
        if sortsLexically {
            return text.utf8.first.map(CSVReader.isBlank) == true ? .text(ColumnTyping.trimmed(text)) : cell
        }
        // A numeral may be longer than any `WrittenText`.
        return format.comparableValue(of: text, firstYear: firstYear) ?? Cell(number: Array(text.utf8)[...]) ?? cell
    }

    /// What a filter compares the cells with; nil: it says nothing on this scale.
    func filterOperand(_ cell: Cell) -> Cell? {
        guard case .text(var text) = cell else { return format.family == .numbers ? cell : nil }
        // The hour of a time.
        if format == .time, text.utf8.count == 2, text.utf8.allSatisfy(TokenizedText.isDigit) { text += ":00" }
        let parsed = TokenizedText(text.utf8).flatMap { format.parse($0, firstYear: firstYear) }
        // `2024-02` is the beginning of a text, and no day.
        if sortsLexically { return parsed == nil && isDate(text) ? nil : cell }
        guard let parsed, format.family != .dates || unit.merged(with: parsed.unit) != nil else { return nil }
        return parsed.value
    }

    private func isDate(_ text: String) -> Bool {
        ValueFormat.dayFirst.comparableValue(of: text) != nil || ValueFormat.monthFirst.comparableValue(of: text) != nil
    }
}

extension Column {
    /// Why nobody can say how its values compare.
    enum Ambiguity: Sendable {
        /// Most are of one family, and these are not.
        case mixed(ValueFormat.Family, [Example])
        /// This one says something else in each reading.
        case ambiguous([ValueFormat], Example)
        /// The year of this one has two digits, which may stand for another century.
        case century(Example)
    }

    /// A number in place of a text that stands for one.
    func comparableValue(of cell: Cell) -> Cell { collation?.comparableValue(of: cell) ?? cell }

    /// That it is known what its values are.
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
            // What is too long to be shown as a whole has to be copied.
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
