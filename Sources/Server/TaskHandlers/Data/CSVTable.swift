import ApusTaskExecution

/// The rows of a CSV text, which is gone through as a stream: once to learn what its columns are, then for the cells.
///
/// What nobody declares becomes: integers if every cell of the column that is not blank is one, else numbers if every one is
/// a number as JSON writes it (`nan` and `007` are texts), else texts, which stay as they are written and compare as `Scale` says. A
/// blank cell is null, and blanks around a value do not count.
///
/// Spreadsheets write more than a table has. Rows in which nothing stands are left out, and so are columns without a name
/// and a value; blanks around names do not count. Refused, with the line's number: a record with more or fewer fields than
/// there are columns, bytes that are no text, a column named twice.
struct CSVTable: RowSource {
    struct Format: Sendable {
        /// Nil: it is found.
        var delimiter: UInt8?
        var encoding: TextInput.Encoding?
        /// Before the header.
        var skippedLines = 0
        /// Whether the first record names the columns.
        var hasHeader = true
        /// Names instead of those of the header, which then may have any number of fields.
        var names: [String] = []
        /// Whether records may have fewer fields than there are columns.
        var fills = false
    }

    let columns: [Column]
    let rowCount: Int
    let totalRows: TotalRows
    private let format: Format
    private let typing: ColumnTyping
    /// Which field of a record each column is.
    private let fields: [Int]
    /// Before the first row.
    private let start: CSVReader
    private let place: String

    /// - Parameters:
    ///   - footerRows: how many non-blank records at the end are not data.
    ///   - wanted: names of the columns that matter; nil: all. Of the others nothing is known but their names.
    init(
        _ content: TextInput.Content, _ format: Format, typing: ColumnTyping = ColumnTyping(), footerRows: Int = 0,
        wanted: Set<String>?, at place: String, _ flag: CancellationFlag
    ) throws {
        var reader = try CSVReader.open(
            try TextInput(content, format.encoding, at: place), delimiter: format.delimiter,
            skipping: format.skippedLines, at: place)
        var names = format.names
        if format.hasHeader, try reader.next() {
            try reader.checkText()
            if names.isEmpty {
                names = try (0..<reader.fieldCount).map {
                    ColumnTyping.trimmed(try reader.text($0), of: ColumnTyping.blanks.union(["\n", "\r\n"]))
                }
            }
        }
        start = reader
        if names.isEmpty {
            var first = reader
            if try first.next() { names = (1...first.fieldCount).map { "column\($0)" } }
        }
        guard !names.isEmpty else { throw HandlerError.invalidPayload("\(place) has no header and no rows") }
        try Column.checkNames(
            names.filter { !$0.isEmpty }, place,
            cure: """
                ; list the column names in payload.input.columns, or set "header": false if the first line \
                contains data
                """)

        let rowLimit = footerRows == 0 ? .max : try Self.recordCount(reader, flag) - footerRows
        var (tallies, rowCount, totalRows) = try Self.scan(reader, names, format, typing, wanted, rowLimit, flag)
        let nameless = tallies.indices.filter { tallies[$0].name.isEmpty && !tallies[$0].isEmpty }
        if nameless.count > 1, let odd = tallies[nameless[0]].first {
            throw HandlerError.invalidPayload(
                "\(place) has \(nameless.count) unnamed columns that contain values, such as \(odd.shown); "
                    + "set \"skip_lines\" if a title precedes the header, or name the columns with \"columns\"")
        }
        for index in nameless { tallies[index].name = "column\(index + 1)" }
        fields = tallies.indices.filter { !tallies[$0].name.isEmpty }
        columns = try typing.columns(of: fields.map { tallies[$0] }) {
            try Self.scan(reader, names, format, typing, nil, rowLimit, flag).tallies
        }
        self.rowCount = rowCount
        self.totalRows = totalRows
        self.format = format
        self.typing = typing
        self.place = place
    }

    /// Counts the non-blank records from `start` on.
    private static func recordCount(_ start: CSVReader, _ flag: CancellationFlag) throws -> Int {
        var (reader, count) = (start, 0)
        while try reader.next() {
            if !reader.isBlank { count += 1 }
            if count % 1024 == 0 { try flag.check() }
        }
        return count
    }

    /// Validates and tallies up to `rowLimit` records from `start` on.
    private static func scan(
        _ start: CSVReader, _ names: [String], _ format: Format, _ typing: ColumnTyping, _ wanted: Set<String>?,
        _ rowLimit: Int, _ flag: CancellationFlag
    ) throws -> (tallies: [ColumnTally], rowCount: Int, totalRows: TotalRows) {
        var reader = start
        var tallies = names.map { typing.tally(for: $0, wanted: wanted) }
        var totalRows = TotalRows()
        var rowCount = 0
        while rowCount < rowLimit, try reader.next() {
            if reader.isBlank { continue }
            try check(reader, names, format)
            try reader.checkText()
            rowCount += 1
            for index in tallies.indices where tallies[index].isWanted && index < reader.fieldCount {
                if let field = typing.value(reader[index]) { tallies[index].add(field, row: rowCount) }
            }
            totalRows.inspect(row: rowCount, fieldCount: reader.fieldCount) { reader[$0] }
            if rowCount % 1024 == 0 { try flag.check() }
        }
        return (tallies, rowCount, totalRows)
    }

    private static func check(_ reader: CSVReader, _ names: [String], _ format: Format) throws(HandlerError) {
        let isShort = reader.fieldCount < names.count
        guard isShort ? !format.fills : !reader.isBlank(from: names.count) else { return }
        let cure = isShort ? ", \"fill\": true to allow short rows" : ""
        let fields = reader.fieldCount == 1 ? "1 field" : "\(reader.fieldCount) fields"
        throw reader.failure(
            "has \(fields), expected \(names.count); set \"skip_lines\" if a title precedes the header\(cure), "
                + "or \"skip_footer\" if notes follow the table"
        )
    }

    func forEachRow(_ wanted: [Int], _ flag: CancellationFlag, _ body: ([Cell]) throws -> Bool) throws {
        var reader = start
        var row = wanted.map { _ in Cell.null }
        var number = 0
        while number < rowCount, try reader.next() {
            if reader.isBlank { continue }
            number += 1
            for (place, column) in wanted.enumerated() {
                let isThere = fields[column] < reader.fieldCount
                guard isThere || format.fills else { throw changed }
                row[place] = isThere ? try cell(reader, column, row: number) : .null
            }
            guard try body(row) else { return }
            if number % 1024 == 0 { try flag.check() }
        }
    }

    private var changed: HandlerError {
        HandlerError(type: "file_error", message: "\(place) changed while it was being read", isRetryable: true)
    }

    private func cell(_ reader: CSVReader, _ index: Int, row: Int) throws(HandlerError) -> Cell {
        let column = columns[index]
        guard let field = typing.value(reader[fields[index]]) else { return .null }
        if let type = typing.types[column.name] {
            return try typing.convert(try reader.text(fields[index]), to: type, in: column, row: row, at: place)
        }
        guard column.kind != .text else { return .text(ColumnTyping.trimmed(try reader.text(fields[index]))) }
        guard let cell = Cell(number: field) else { throw changed }
        return cell
    }
}
