import ApusTaskExecution

/// A table that streams its rows from CSV text, in one pass to infer the column types and another to read the cells.
///
/// A column without a declared type contains integers if all its non-blank cells are integers, and numbers if all are
/// JSON numbers (`nan` and `007` are not). Otherwise it contains text, which stays as written and is compared by its
/// `Collation`. A blank cell is null, and whitespace around a value is ignored.
///
/// To handle spreadsheet exports, blank rows and empty unnamed columns are skipped, and column names are trimmed. A
/// record with the wrong number of fields, invalid text and duplicate column names are rejected, with the line number
/// where there is one.
struct CSVTable: RowSource {
    struct Format: Sendable {
        /// The field delimiter. Nil detects it automatically.
        var delimiter: UInt8?
        var encoding: TextInput.Encoding?
        /// The number of lines to skip before the header.
        var skippedLines = 0
        /// Whether the first record contains the column names.
        var hasHeader = true
        /// The column names to use instead of the header's names. If this list is not empty, the header can have any
        /// number of fields.
        var names: [String] = []
        /// Whether records may have fewer fields than there are columns.
        var allowsShortRows = false
    }

    let columns: [Column]
    let rowCount: Int
    let totalRows: TotalRows
    private let format: Format
    private let typing: ColumnTyping
    /// The index of each column's field within a record.
    private let fields: [Int]
    /// A reader positioned before the first data row.
    private let start: CSVReader
    private let location: String

    /// Opens the CSV content, validates its records and infers the column types.
    ///
    /// - Parameters:
    ///   - footerRows: The number of non-blank records at the end that are not data.
    ///   - wantedColumns: The names of the columns whose types are inferred. Nil selects all columns.
    init(
        _ content: TextInput.Content, _ format: Format, typing: ColumnTyping = ColumnTyping(), footerRows: Int = 0,
        wantedColumns: Set<String>?, at location: String, _ cancellation: CancellationFlag
    ) throws {
        var reader = try CSVReader.open(
            try TextInput(content, format.encoding, at: location), delimiter: format.delimiter,
            skippingLines: format.skippedLines, errorLocation: location)
        var names = format.names
        if format.hasHeader, try reader.advanceToNextRecord() {
            try reader.validateEncoding()
            if names.isEmpty {
                names = try (0..<reader.fieldCount).map {
                    ColumnTyping.trimmed(
                        try reader.fieldText(atIndex: $0), removing: ColumnTyping.blanks.union(["\n", "\r\n"]))
                }
            }
        }
        start = reader
        if names.isEmpty {
            var first = reader
            if try first.advanceToNextRecord() { names = (1...first.fieldCount).map { "column\($0)" } }
        }
        guard !names.isEmpty else { throw HandlerError.invalidPayload("\(location) has no header and no rows") }
        try Column.validateColumnNames(
            names.filter { !$0.isEmpty }, errorLocation: location,
            duplicateHint: """
                ; list the column names in payload.input.columns, or set "header": false if the first line \
                contains data
                """)

        let rowLimit =
            footerRows == 0 ? .max : try Self.countRecords(from: reader, cancellation: cancellation) - footerRows
        var (tallies, rowCount, totalRows) = try Self.validateAndTallyRecords(
            from: reader, columnNames: names, format: format, typing: typing, wantedColumns: wantedColumns,
            rowLimit: rowLimit, cancellation: cancellation)
        let unnamed = tallies.indices.filter { tallies[$0].name.isEmpty && !tallies[$0].isEmpty }
        if unnamed.count > 1, let example = tallies[unnamed[0]].first {
            throw HandlerError.invalidPayload(
                "\(location) has \(unnamed.count) unnamed columns that contain values, such as \(example.displayText); "
                    + "set \"skip_lines\" if a title precedes the header, or name the columns with \"columns\"")
        }
        for index in unnamed { tallies[index].name = "column\(index + 1)" }
        fields = tallies.indices.filter { !tallies[$0].name.isEmpty }
        columns = try typing.inferColumns(from: fields.map { tallies[$0] }) {
            try Self.validateAndTallyRecords(
                from: reader, columnNames: names, format: format, typing: typing, wantedColumns: nil,
                rowLimit: rowLimit, cancellation: cancellation
            ).tallies
        }
        self.rowCount = rowCount
        self.totalRows = totalRows
        self.format = format
        self.typing = typing
        self.location = location
    }

    /// Counts the non-blank records from the position of `start` to the end of the input.
    private static func countRecords(from start: CSVReader, cancellation: CancellationFlag) throws -> Int {
        var (reader, count) = (start, 0)
        while try reader.advanceToNextRecord() {
            if !reader.isBlank { count += 1 }
            if count % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
        return count
    }

    /// Validates up to `rowLimit` records from the position of `start`, and collects each column's statistics for type
    /// inference.
    private static func validateAndTallyRecords(
        from start: CSVReader, columnNames names: [String], format: Format, typing: ColumnTyping,
        wantedColumns: Set<String>?,
        rowLimit: Int, cancellation: CancellationFlag
    ) throws -> (tallies: [ColumnTally], rowCount: Int, totalRows: TotalRows) {
        var reader = start
        var tallies = names.map { typing.makeTally(forColumnNamed: $0, wantedColumns: wantedColumns) }
        var totalRows = TotalRows()
        var rowCount = 0
        while rowCount < rowLimit, try reader.advanceToNextRecord() {
            if reader.isBlank { continue }
            try validateFieldCount(of: reader, columnNames: names, format: format)
            try reader.validateEncoding()
            rowCount += 1
            for index in tallies.indices where tallies[index].isWanted && index < reader.fieldCount {
                if let field = typing.nonMissingValue(reader[index]) {
                    tallies[index].addField(field, rowNumber: rowCount)
                }
            }
            totalRows.recordIfTotalRow(rowNumber: rowCount, fieldCount: reader.fieldCount) { reader[$0] }
            if rowCount % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
        return (tallies, rowCount, totalRows)
    }

    private static func validateFieldCount(of reader: CSVReader, columnNames names: [String], format: Format)
        throws(HandlerError)
    {
        let isShort = reader.fieldCount < names.count
        guard isShort ? !format.allowsShortRows : !reader.areFieldsBlank(fromIndex: names.count) else { return }
        let hint = isShort ? ", \"fill\": true to allow short rows" : ""
        let fields = reader.fieldCount == 1 ? "1 field" : "\(reader.fieldCount) fields"
        throw reader.invalidRecordError(
            "has \(fields), expected \(names.count); set \"skip_lines\" if a title precedes the header\(hint), "
                + "or \"skip_footer\" if notes follow the table"
        )
    }

    func forEachRow(
        columnIndices wantedColumns: [Int], cancellation: CancellationFlag, whileTrue body: ([Cell]) throws -> Bool
    ) throws {
        var reader = start
        var row = wantedColumns.map { _ in Cell.null }
        var number = 0
        while number < rowCount, try reader.advanceToNextRecord() {
            if reader.isBlank { continue }
            number += 1
            for (location, column) in wantedColumns.enumerated() {
                let isPresent = fields[column] < reader.fieldCount
                guard isPresent || format.allowsShortRows else { throw inputChangedError }
                row[location] = isPresent ? try readCell(from: reader, columnIndex: column, rowNumber: number) : .null
            }
            guard try body(row) else { return }
            if number % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
    }

    private var inputChangedError: HandlerError {
        HandlerError(type: "file_error", message: "\(location) changed while it was being read", isRetryable: true)
    }

    private func readCell(from reader: CSVReader, columnIndex index: Int, rowNumber: Int) throws(HandlerError) -> Cell {
        let column = columns[index]
        guard let field = typing.nonMissingValue(reader[fields[index]]) else { return .null }
        if let type = typing.types[column.name] {
            return try typing.convertCellText(
                try reader.fieldText(atIndex: fields[index]), to: type, in: column, rowNumber: rowNumber,
                errorLocation: location)
        }
        guard column.kind != .text else {
            return .text(ColumnTyping.trimmed(try reader.fieldText(atIndex: fields[index])))
        }
        guard let cell = Cell(number: field) else { throw inputChangedError }
        return cell
    }
}
