/// Collects warnings about input that probably means something other than the query assumes, although the result is
/// well defined.
struct DataWarnings {
    /// Bound: one warning per column that a clause names, and one about totals.
    private(set) var messages: [String] = []
    private let declaredTypes: [String: ColumnType]
    private var mergedColumns: Set<String> = []  // Bound: `HandlerLimits.dataColumns`.
    private var hasReportedTotal = false

    init(_ typing: ColumnTyping) { declaredTypes = typing.types }

    /// Adds a warning if two equal numbers are spelled differently, because `1.10` and `1.1` may be versions or codes.
    mutating func warnIfSpelledDifferently(_ first: Cell, _ second: Cell, in column: Column) {
        if case .text = first { return }
        guard first.json != second.json, declaredTypes[column.name] == nil, mergedColumns.insert(column.name).inserted
        else { return }
        messages.append(
            "column \"\(column.name)\" contains \(first.displayText) and \(second.displayText), which are treated as the "
                + "same number; set \"types\": {\"\(column.name)\": \"text\"} in payload.input to keep them "
                + "distinct, or use \"number\" to silence this warning"
        )
    }

    /// Adds a warning for the first row that looks like a total and has passed the filters.
    mutating func warnAboutTotal(row: Int, of rowCount: Int, because evidence: String) {
        guard !hasReportedTotal else { return }
        hasReportedTotal = true
        // A few rows of notes or averages may follow a total.
        let fix =
            rowCount - row < 3 && row > 1
            ? "set \"skip_footer\": \(rowCount - row + 1) in payload.input to exclude it"
            : "add a filter to exclude it"
        messages.append("row \(row) looks like a total (\(evidence)), but was used as data: \(fix)")
    }
}
