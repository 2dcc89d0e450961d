import ApusTaskExecution

/// What the texts of a column are compared by, if not by their letters. They stay as they are written.
struct Scale: Sendable {
    let reading: Reading
    let unit: Meaning.Unit
    /// Their letters are in the same order, so that none has to be read: `2024-02-01`.
    var isInOrder = false
    var firstYear: Int?

    /// Whether a sum says something. Nobody knows whether `1:30` and `2:15` are hours or minutes, unless it is said.
    var isSummable: Bool {
        switch reading.family {
        case .numbers: true
        case .dates: false
        case .times: unit != WrittenTime.short
        }
    }

    /// A number in place of a text. A blank text, which only JSON input has, is null.
    func value(of cell: Cell) -> Cell {
        guard case .text(let text) = cell else { return cell }
        if text.utf8.allSatisfy(CSVReader.isBlank) { return .null }
        if isInOrder {
            return text.utf8.first.map(CSVReader.isBlank) == true ? .text(ColumnTyping.trimmed(text)) : cell
        }
        // A numeral may be longer than any `WrittenText`.
        return reading.value(of: text, firstYear: firstYear) ?? Cell(number: Array(text.utf8)[...]) ?? cell
    }

    /// What a filter compares the cells with; nil: it says nothing on this scale.
    func operand(_ cell: Cell) -> Cell? {
        guard case .text(var text) = cell else { return reading.family == .numbers ? cell : nil }
        // The hour of a time.
        if reading == .time, text.utf8.count == 2, text.utf8.allSatisfy(WrittenText.isDigit) { text += ":00" }
        let meaning = WrittenText(text.utf8).flatMap { reading.meaning(of: $0, firstYear: firstYear) }
        // `2024-02` is the beginning of a text, and no day.
        if isInOrder { return meaning == nil && isDate(text) ? nil : cell }
        guard let meaning, reading.family != .dates || unit.joined(with: meaning.unit) != nil else { return nil }
        return meaning.value
    }

    private func isDate(_ text: String) -> Bool {
        Reading.dayFirst.value(of: text) != nil || Reading.monthFirst.value(of: text) != nil
    }
}

extension Column {
    /// Why nobody can say how its values compare.
    enum Doubt: Sendable {
        /// Most are of one family, and these are not.
        case mixed(Reading.Family, [Example])
        /// This one says something else in each reading.
        case ambiguous([Reading], Example)
        /// The year of this one has two digits, which may stand for another century.
        case century(Example)
    }

    /// A number in place of a text that stands for one.
    func value(of cell: Cell) -> Cell { scale?.value(of: cell) ?? cell }

    /// That it is known what its values are.
    func checkOrder(_ place: String) throws(HandlerError) {
        guard let doubt else { return }
        throw .invalidPayload("\(place): column \"\(name)\" \(text(of: doubt))")
    }

    private func text(of doubt: Doubt) -> String {
        switch doubt {
        case .mixed(let family, let odd):
            let what =
                family == .numbers
                ? "too large or not formatted like the other numbers" : "not formatted like the other \(family)"
            let times = family == .times ? "\"types\": {\"\(name)\": \"time\"} if 1:30 means hours and minutes, " : ""
            // What is too long to be shown as a whole has to be copied.
            let short = odd.map(\.cell.shown).filter { $0.hasSuffix("\"") }
            let cells = short.isEmpty ? "the full cell text" : short.joined(separator: ", ")
            return
                "would be sorted as text, because \(odd.first?.shown ?? "one value") is \(what); in "
                + "payload.input, set \(times)\"missing\": [\(cells)] to treat it as a missing value, or "
                + "\"types\": {\"\(name)\": \"text\"} to sort as text"
        case .ambiguous(let readings, let cell):
            let option = readings[0].family == .numbers ? "decimal" : "dates"
            let choices = readings.map { "\"\(option)\": \"\($0.rawValue)\"" }.joined(separator: " or ")
            return "contains the ambiguous value \(cell.shown); set \(choices) in payload.input"
        case .century(let cell):
            return
                "contains \(cell.shown), which has a two-digit year; set \"first_year\" in payload.input "
                + "(for example, \"first_year\": 1930 covers 1930 to 2029)"
        }
    }
}
