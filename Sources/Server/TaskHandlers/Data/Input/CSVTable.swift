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
        /// Column names that replace those in the header, which may then have any number of fields.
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

    /// - Parameters:
    ///   - footerRows: The number of non-blank records at the end that are not data.
    ///   - wanted: The names of the columns whose types are inferred. Nil selects all columns.
    init(
        _ content: TextInput.Content, _ format: Format, typing: ColumnTyping = ColumnTyping(), footerRows: Int = 0,
        wanted: Set<String>?, at location: String, _ flag: CancellationFlag
    ) throws {
        var reader = try CSVReader.open(
            try TextInput(content, format.encoding, at: location), delimiter: format.delimiter,
            skipping: format.skippedLines, at: location)
        var names = format.names
        if format.hasHeader, try reader.advanceToNextRecord() {
            try reader.validateEncoding()
            if names.isEmpty {
                names = try (0..<reader.fieldCount).map {
                    ColumnTyping.trimmed(try reader.fieldText(at: $0), of: ColumnTyping.blanks.union(["\n", "\r\n"]))
                }
            }
        }
        start = reader
        if names.isEmpty {
            var first = reader
            if try first.advanceToNextRecord() { names = (1...first.fieldCount).map { "column\($0)" } }
        }
        guard !names.isEmpty else { throw HandlerError.invalidPayload("\(location) has no header and no rows") }
        try Column.checkNames(
            names.filter { !$0.isEmpty }, location,
            duplicateHint: """
                ; list the column names in payload.input.columns, or set "header": false if the first line \
                contains data
                """)

        let rowLimit = footerRows == 0 ? .max : try Self.recordCount(reader, flag) - footerRows
        var (tallies, rowCount, totalRows) = try Self.validateAndTallyRecords(
            reader, names, format, typing, wanted, rowLimit, flag)
        let unnamed = tallies.indices.filter { tallies[$0].name.isEmpty && !tallies[$0].isEmpty }
        if unnamed.count > 1, let example = tallies[unnamed[0]].first {
            throw HandlerError.invalidPayload(
                "\(location) has \(unnamed.count) unnamed columns that contain values, such as \(example.displayText); "
                    + "set \"skip_lines\" if a title precedes the header, or name the columns with \"columns\"")
        }
        for index in unnamed { tallies[index].name = "column\(index + 1)" }
        fields = tallies.indices.filter { !tallies[$0].name.isEmpty }
        columns = try typing.inferColumns(of: fields.map { tallies[$0] }) {
            try Self.validateAndTallyRecords(reader, names, format, typing, nil, rowLimit, flag).tallies
        }
        self.rowCount = rowCount
        self.totalRows = totalRows
        self.format = format
        self.typing = typing
        self.location = location
    }

    /// Counts the non-blank records from `start` on.
    private static func recordCount(_ start: CSVReader, _ flag: CancellationFlag) throws -> Int {
        var (reader, count) = (start, 0)
        while try reader.advanceToNextRecord() {
            if !reader.isBlank { count += 1 }
            if count % 1024 == 0 { try flag.throwIfCancelled() }
        }
        return count
    }

    /// Validates and tallies up to `rowLimit` records from `start` on.
    private static func validateAndTallyRecords(
        _ start: CSVReader, _ names: [String], _ format: Format, _ typing: ColumnTyping, _ wanted: Set<String>?,
        _ rowLimit: Int, _ flag: CancellationFlag
    ) throws -> (tallies: [ColumnTally], rowCount: Int, totalRows: TotalRows) {
        var reader = start
        var tallies = names.map { typing.makeTally(for: $0, wanted: wanted) }
        var totalRows = TotalRows()
        var rowCount = 0
        while rowCount < rowLimit, try reader.advanceToNextRecord() {
            if reader.isBlank { continue }
            try validateFieldCount(reader, names, format)
            try reader.validateEncoding()
            rowCount += 1
            for index in tallies.indices where tallies[index].isWanted && index < reader.fieldCount {
                if let field = typing.nonMissingValue(reader[index]) { tallies[index].add(field, row: rowCount) }
            }
            totalRows.recordIfTotalRow(row: rowCount, fieldCount: reader.fieldCount) { reader[$0] }
            if rowCount % 1024 == 0 { try flag.throwIfCancelled() }
        }
        return (tallies, rowCount, totalRows)
    }

    private static func validateFieldCount(_ reader: CSVReader, _ names: [String], _ format: Format)
        throws(HandlerError)
    {
        let isShort = reader.fieldCount < names.count
        guard isShort ? !format.allowsShortRows : !reader.isBlank(from: names.count) else { return }
        let hint = isShort ? ", \"fill\": true to allow short rows" : ""
        let fields = reader.fieldCount == 1 ? "1 field" : "\(reader.fieldCount) fields"
        throw reader.invalidRecordError(
            "has \(fields), expected \(names.count); set \"skip_lines\" if a title precedes the header\(hint), "
                + "or \"skip_footer\" if notes follow the table"
        )
    }

    func forEachRow(_ wanted: [Int], _ flag: CancellationFlag, _ body: ([Cell]) throws -> Bool) throws {
        var reader = start
        var row = wanted.map { _ in Cell.null }
        var number = 0
        while number < rowCount, try reader.advanceToNextRecord() {
            if reader.isBlank { continue }
            number += 1
            for (location, column) in wanted.enumerated() {
                let isPresent = fields[column] < reader.fieldCount
                guard isPresent || format.allowsShortRows else { throw inputChangedError }
                row[location] = isPresent ? try readCell(reader, column, row: number) : .null
            }
            guard try body(row) else { return }
            if number % 1024 == 0 { try flag.throwIfCancelled() }
        }
    }

    private var inputChangedError: HandlerError {
        HandlerError(type: "file_error", message: "\(location) changed while it was being read", isRetryable: true)
    }

    private func readCell(_ reader: CSVReader, _ index: Int, row: Int) throws(HandlerError) -> Cell {
        let column = columns[index]
        guard let field = typing.nonMissingValue(reader[fields[index]]) else { return .null }
        if let type = typing.types[column.name] {
            return try typing.convert(
                try reader.fieldText(at: fields[index]), to: type, in: column, row: row, at: location)
        }
        guard column.kind != .text else { return .text(ColumnTyping.trimmed(try reader.fieldText(at: fields[index]))) }
        guard let cell = Cell(number: field) else { throw inputChangedError }
        return cell
    }
}
