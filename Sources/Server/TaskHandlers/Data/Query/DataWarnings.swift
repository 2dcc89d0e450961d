/// Collects warnings about input that the query probably misinterprets, such as a row of totals that is treated as
/// data. Warnings do not fail the query.
struct DataWarnings {
    /// Bound: at most one warning per column that the query names, plus one about total rows.
    private(set) var messages: [String] = []
    private let declaredTypes: [String: ColumnType]
    private var mergedColumns: Set<String> = []  // Bound: at most `HandlerLimits.dataColumns` entries.
    private var hasReportedTotal = false

    init(_ typing: ColumnTyping) { declaredTypes = typing.types }

    /// Adds a warning if two equal numbers are spelled differently, because `1.10` and `1.1` may be versions or codes.
    mutating func warnIfEqualNumbersAreSpelledDifferently(_ first: Cell, _ second: Cell, in column: Column) {
        if case .text = first { return }
        guard first.json != second.json, declaredTypes[column.name] == nil, mergedColumns.insert(column.name).inserted
        else { return }
        messages.append(
            "column \"\(column.name)\" contains \(first.displayText) and \(second.displayText), which are treated as the "
                + "same number; set \"types\": {\"\(column.name)\": \"text\"} in payload.input to keep them "
                + "distinct, or use \"number\" to silence this warning"
        )
    }

    /// Adds a warning that a row that looks like a total was used as data. Only the first such row is reported.
    mutating func warnAboutTotalRow(rowNumber: Int, rowCount: Int, evidence: String) {
        guard !hasReportedTotal else { return }
        hasReportedTotal = true
        // Suggest `skip_footer` if the total is among the last three rows. It need not be the very last row, because
        // notes or averages may follow a total.
        let fix =
            rowCount - rowNumber < 3 && rowNumber > 1
            ? "set \"skip_footer\": \(rowCount - rowNumber + 1) in payload.input to exclude it"
            : "add a filter to exclude it"
        messages.append("row \(rowNumber) looks like a total (\(evidence)), but was used as data: \(fix)")
    }
}
