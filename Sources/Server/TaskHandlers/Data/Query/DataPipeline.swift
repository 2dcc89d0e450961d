import ApusPrimitives
import ApusTaskExecution

/// Executes a query in a fixed order: filter, group and aggregate, sort, limit, select. `sort` and `select` refer to
/// the columns that the preceding steps produce. The sort is stable.
///
/// Rows are streamed. Only the groups, or up to `HandlerLimits.dataRows` matching rows, are held in memory.
struct DataPipeline {
    let query: DataQuery
    let workDirectory: WorkDirectory
    let flag: CancellationFlag
    /// The content of the cluster file that the query reads (`DataQuery.storedFile`). Empty if the input comes from
    /// elsewhere.
    var stored: [UInt8] = []

    /// Runs the query and returns `{"columns": [...], "rows": [{...}], "input_rows": n}`, plus `"warnings"` if there
    /// are any.
    func run() throws -> [UInt8] {
        try flag.throwIfCancelled()
        let source = try openRowSource()
        var warnings = DataWarnings(query.typing)
        let table =
            query.aggregates.isEmpty ? try collectRows(of: source, &warnings) : try aggregateRows(of: source, &warnings)
        try flag.throwIfCancelled()
        var order = try sortedRowIndices(of: table)
        if let limit = query.limit { order = Array(order.prefix(limit)) }
        return try encodeResult(table, rowIndices: order, inputRowCount: source.rowCount, warnings: warnings.messages)
    }

    /// Returns the approximate memory that `run` needs. Rows from the payload are in memory already.
    func estimatedBytes() throws -> Int {
        let content: TextInput.Content
        switch query.source {
        case .csv(_, let input), .json(let input, _, _): content = try openContent(input)
        case .rows: return 0
        }
        let size =
            switch content {
            case .bytes(let bytes): bytes.count
            case .file(let file): try file.regularFileSize(errorLocation: "payload.input.file")
            }
        return min(size, HandlerLimits.inputFileBytes) * HandlerLimits.dataBytesPerInputByte
    }

    private func openRowSource() throws -> any RowSource {
        let rows: [OrderedJSON]
        switch query.source {
        case .csv(let format, let content):
            return try CSVTable(
                try self.openContent(content), format, typing: query.typing, footerRows: query.footerRows,
                wantedColumns: query.usedColumns, at: "CSV input", flag)
        case .json(let content, let encoding, let recordPath):
            var input = try TextInput(try self.openContent(content), encoding, at: "the JSON input")
            let documents = try JSONParser.parseDocuments(try input.readAll(maxBytes: HandlerLimits.inputFileBytes))
            rows = try JSONTable.rows(in: documents, recordPath: recordPath)
        case .rows(let given): rows = given
        }
        return try JSONTable.makeTable(
            of: rows.dropLast(query.footerRows), query.typing, wantedColumns: query.usedColumns, flag)
    }

    private func openContent(_ content: DataQuery.Content) throws -> TextInput.Content {
        switch content {
        case .text(let bytes): .bytes(bytes)
        case .stored: .bytes(stored)
        case .file(let name): .file(try workDirectory.openFile(name, errorLocation: "payload.input.file"))
        }
    }

    /// Tracks which source columns are read, and the position of each within a row.
    private struct Layout {
        let columns: [Column]
        private(set) var wanted: [Int] = []

        init(_ columns: [Column]) { self.columns = columns }

        mutating func selectColumn(named name: String, errorLocation place: String) throws(HandlerError) -> (
            column: Column, place: Int
        ) {
            let index = try Column.index(ofColumnNamed: name, in: columns, errorLocation: place)
            if let position = wanted.firstIndex(of: index) { return (columns[index], position) }
            wanted.append(index)
            return (columns[index], wanted.count - 1)
        }
    }

    private func bindFiltersToColumns(in layout: inout Layout) throws(HandlerError) -> [(filter: Filter, place: Int)] {
        var filters: [(Filter, Int)] = []
        for filter in query.filters {
            let (column, place) = try layout.selectColumn(named: filter.column, errorLocation: filter.location)
            filters.append((try filter.withOperandConverted(for: column), place))
        }
        return filters
    }

    /// Calls `body` with each row that passes the filters, together with the row's 1-based number. Stops when `body`
    /// returns false.
    private func forEachMatchingRow(
        in source: any RowSource, layout: Layout, filters: [(filter: Filter, place: Int)],
        warnings: inout DataWarnings, whileTrue body: ([Cell], Int, inout DataWarnings) throws -> Bool
    ) throws {
        let labeled = source.totalRows.labeled
        // For each operand of each equality filter, the first cell that matched the operand. Later matches are compared
        // with that cell, to warn if equal numbers are spelled differently, such as `1.10` and `1.1`.
        var firstEqual = filters.map { $0.filter.values.map { _ in Cell.null } }
        var number = 0
        try source.forEachRow(columnIndices: layout.wanted, cancellation: flag) { row in
            number += 1
            for (index, (filter, place)) in filters.enumerated() where !filter.isOrdered && row[place].double != nil {
                guard let value = filter.values.firstIndex(of: row[place]) else { continue }
                if firstEqual[index][value].isNull { firstEqual[index][value] = row[place] }
                warnings.warnIfEqualNumbersAreSpelledDifferently(
                    firstEqual[index][value], row[place], in: layout.columns[layout.wanted[place]])
            }
            guard filters.allSatisfy({ $0.filter.matches(row[$0.place]) }) else { return true }
            if let total = labeled.first(where: { $0.row == number }) {
                warnings.warnAboutTotalRow(
                    rowNumber: number, rowCount: source.rowCount, evidence: "it is labeled \(total.cell.displayText)")
            }
            return try body(row, number, &warnings)
        }
    }

    private func aggregateRows(of source: any RowSource, _ warnings: inout DataWarnings) throws -> DataTable {
        var layout = Layout(source.columns)
        let filters = try bindFiltersToColumns(in: &layout)
        var keys: [(Column, Int)] = []
        for name in query.groupBy {
            keys.append(try layout.selectColumn(named: name, errorLocation: "payload.group_by"))
        }
        var sources: [(Column, Int)?] = []
        for aggregate in query.aggregates {
            let source = try aggregate.column.map { name throws(HandlerError) in
                try layout.selectColumn(named: name, errorLocation: "\(aggregate.location).column")
            }
            if let source { try aggregate.validateColumn(source.column) }
            sources.append(source)
        }
        var groups = Groups(query, keys: keys, sources: sources)
        var lastRow = 0
        try forEachMatchingRow(in: source, layout: layout, filters: filters, warnings: &warnings) {
            row, number, warnings in
            try groups.addRow(row, warnings: &warnings)
            lastRow = number
            return true
        }
        // The last row looks like a total if its value is the sum of the values above it. If that row's first cell is
        // not blank, require at least three values above it, because a sequence such as 1, 2, 3 is common in ordinary
        // data.
        let terms = source.totalRows.endsWithoutLabel ? 2 : 3
        if lastRow == source.rowCount, let column = groups.columnEndingWithTotal(minimumTermCount: terms) {
            warnings.warnAboutTotalRow(
                rowNumber: lastRow, rowCount: lastRow,
                evidence: "its \"\(column.name)\" value is the sum of the rows above")
        }
        return try groups.makeResultTable()
    }

    private func collectRows(of source: any RowSource, _ warnings: inout DataWarnings) throws -> DataTable {
        var layout = Layout(source.columns)
        var kept: [(column: Column, place: Int)] = []
        let names = query.select.isEmpty ? source.columns.map(\.name) : query.select
        for name in names { kept.append(try layout.selectColumn(named: name, errorLocation: "payload.select")) }
        for (number, key) in query.sort.enumerated() {
            let found = try layout.selectColumn(named: key.column, errorLocation: "payload.sort[\(number)]")
            if !kept.contains(where: { $0.place == found.place }) { kept.append(found) }
        }
        let filters = try bindFiltersToColumns(in: &layout)
        var table = DataTable(columns: kept.map(\.column), cells: kept.map { _ in [] }, rowCount: 0)
        // With a limit, only the first rows in sort order are needed, so the others are discarded periodically.
        let bound = query.limit.map { query.sort.isEmpty ? $0 : 2 * $0 + HandlerLimits.dataRows / 10 } ?? .max
        if bound == 0 { return table }
        try forEachMatchingRow(in: source, layout: layout, filters: filters, warnings: &warnings) { row, _, _ in
            table.append(kept.lazy.map { row[$0.place] })
            if table.rowCount >= bound {
                if query.sort.isEmpty { return false }
                table = table.selectingRows(
                    atIndices: try sortedRowIndices(of: table).prefix(query.limit ?? 0).indexSorted())
            }
            guard table.rowCount <= HandlerLimits.dataRows,
                table.rowCount * table.columns.count <= HandlerLimits.dataCells
            else {
                throw HandlerError(
                    type: "too_large",
                    message:
                        "the output has more than \(HandlerLimits.dataRows) rows or "
                        + "\(HandlerLimits.dataCells) cells; reduce it with filter, limit, select or aggregate",
                    isRetryable: false)
            }
            return true
        }
        return table
    }

    private func sortedRowIndices(of table: DataTable) throws(HandlerError) -> [Int] {
        let rows = Array(0..<table.rowCount)
        guard !query.sort.isEmpty else { return rows }
        var keys: [(cells: [Cell], isDescending: Bool)] = []
        for (number, key) in query.sort.enumerated() {
            let place = "payload.sort[\(number)]"
            let index = try Column.index(ofColumnNamed: key.column, in: table.columns, errorLocation: place)
            try table.columns[index].requireUnambiguousOrder(errorLocation: place)
            let column = table.columns[index]
            let hasCollation = column.collation != nil
            keys.append(
                (hasCollation ? table.cells[index].map(column.comparableValue) : table.cells[index], key.isDescending))
        }
        // Swift's sort is not guaranteed to be stable, so the row index breaks ties.
        return rows.indexSorted { a, b in
            for key in keys {
                let (first, second) = (key.cells[a], key.cells[b])
                // Nulls sort last in both directions.
                if first.isNull != second.isNull { return second.isNull }
                if Cell.precedes(first, second) { return !key.isDescending }
                if Cell.precedes(second, first) { return key.isDescending }
            }
            return a < b
        }
    }

    private func encodeResult(_ table: DataTable, rowIndices rows: [Int], inputRowCount: Int, warnings: [String]) throws
        -> [UInt8]
    {
        var columns = Array(zip(table.columns, table.cells))
        if !query.select.isEmpty {
            columns = []
            for name in query.select {
                let index = try Column.index(ofColumnNamed: name, in: table.columns, errorLocation: "payload.select")
                columns.append((table.columns[index], table.cells[index]))
            }
        }
        // Compute a lower bound on the size first, to avoid building a result that cannot fit.
        let minimumBytes = rows.count * columns.reduce(2) { $0 + $1.0.name.utf8.count + 5 }
        var bytes: [UInt8] = []
        if minimumBytes <= Limits.resultBytes {
            var members: [OrderedJSON.Member] = [
                .init("columns", .array(columns.map { .string($0.0.name) })),
                .init("rows", .array(rows.map { row in .object(columns.map { .init($0.0.name, $0.1[row].json) }) })),
                .init("input_rows", .integer(Int64(inputRowCount))),
            ]
            if !warnings.isEmpty { members.append(.init("warnings", .array(warnings.map { .string($0) }))) }
            bytes = OrderedJSON.object(members).bytes
        }
        guard minimumBytes <= Limits.resultBytes, bytes.count <= Limits.resultBytes else {
            throw HandlerError(
                type: "too_large",
                message: "the output (\(rows.count) rows, \(columns.count) columns) exceeds the result limit of "
                    + "\(Limits.resultBytes) bytes; reduce it with filter, limit, select or aggregate",
                isRetryable: false)
        }
        return bytes
    }
}
