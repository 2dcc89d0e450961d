import ApusPrimitives
import ApusTaskExecution

/// Takes the rows of a query through its steps in a fixed order: filter, group and aggregate, sort, limit, select. `sort`
/// and `select` name columns of what the steps before them made. Rows that compare equal keep their order.
///
/// Rows come one at a time. Kept are groups, or the rows that no filter takes out, up to `HandlerLimits.dataRows`.
struct DataPipeline {
    let query: DataQuery
    let folder: WorkFolder
    let flag: CancellationFlag
    /// The content of `DataQuery.storedFile`.
    var stored: [UInt8] = []

    /// `{"columns": [...], "rows": [{...}], "input_rows": n}`, and `"warnings"` if there are any.
    func run() throws -> [UInt8] {
        try flag.check()
        let source = try open()
        var warnings = DataWarnings(query.typing)
        let table = query.aggregates.isEmpty ? try rows(of: source, &warnings) : try groups(of: source, &warnings)
        try flag.check()
        var order = try sort(table)
        if let limit = query.limit { order = Array(order.prefix(limit)) }
        return try result(table, order, inputRows: source.rowCount, warnings: warnings.messages)
    }

    private func open() throws -> any RowSource {
        let rows: [JSONValue]
        switch query.source {
        case .csv(let format, let content):
            return try CSVTable(
                try self.content(content), format, typing: query.typing, footerRows: query.footerRows,
                wanted: query.wanted, at: "CSV input", flag)
        case .json(let content, let encoding, let recordPath):
            var input = try TextInput(try self.content(content), encoding, at: "the JSON input")
            let documents = try JSONParser.documents(try input.rest(upTo: HandlerLimits.inputFileBytes))
            rows = try JSONTable.rows(in: documents, recordPath: recordPath)
        case .rows(let given): rows = given
        }
        return try JSONTable.table(of: rows.dropLast(query.footerRows), query.typing, wanted: query.wanted, flag)
    }

    private func content(_ content: DataQuery.Content) throws -> TextInput.Content {
        switch content {
        case .text(let bytes): .bytes(bytes)
        case .stored: .bytes(stored)
        case .file(let name): .file(try folder.open(name, at: "payload.input.file"))
        }
    }

    /// The columns that are taken from each row, and where they stand in it.
    private struct Layout {
        let columns: [Column]
        private(set) var wanted: [Int] = []

        init(_ columns: [Column]) { self.columns = columns }

        mutating func place(of name: String, _ place: String) throws(HandlerError) -> (column: Column, place: Int) {
            let index = try Column.index(of: name, in: columns, place)
            if let position = wanted.firstIndex(of: index) { return (columns[index], position) }
            wanted.append(index)
            return (columns[index], wanted.count - 1)
        }
    }

    private func filters(_ layout: inout Layout) throws(HandlerError) -> [(filter: Filter, place: Int)] {
        var filters: [(Filter, Int)] = []
        for filter in query.filters {
            let (column, place) = try layout.place(of: filter.column, filter.place)
            filters.append((try filter.on(column), place))
        }
        return filters
    }

    /// Calls `body` for each row that passes the filters, with its number from 1, until `body` returns false.
    private func forEachMatch(
        in source: any RowSource, _ layout: Layout, _ filters: [(filter: Filter, place: Int)],
        _ warnings: inout DataWarnings, _ body: ([Cell], Int, inout DataWarnings) throws -> Bool
    ) throws {
        let labeled = source.totalRows.labeled
        // For each equality filter, the first cell that was equal to each of its values.
        var firstEqual = filters.map { $0.filter.values.map { _ in Cell.null } }
        var number = 0
        try source.forEachRow(layout.wanted, flag) { row in
            number += 1
            for (index, (filter, place)) in filters.enumerated() where !filter.isOrdered && row[place].double != nil {
                guard let value = filter.values.firstIndex(of: row[place]) else { continue }
                if firstEqual[index][value].isNull { firstEqual[index][value] = row[place] }
                warnings.noteEqual(firstEqual[index][value], row[place], in: layout.columns[layout.wanted[place]])
            }
            guard filters.allSatisfy({ $0.filter.isFulfilled(by: row[$0.place]) }) else { return true }
            if let total = labeled.first(where: { $0.row == number }) {
                warnings.noteTotal(row: number, of: source.rowCount, because: "it is labeled \(total.cell.shown)")
            }
            return try body(row, number, &warnings)
        }
    }

    private func groups(of source: any RowSource, _ warnings: inout DataWarnings) throws -> Table {
        var layout = Layout(source.columns)
        let filters = try filters(&layout)
        var keys: [(Column, Int)] = []
        for name in query.groupBy { keys.append(try layout.place(of: name, "payload.group_by")) }
        var sources: [(Column, Int)?] = []
        for aggregate in query.aggregates {
            let source = try aggregate.column.map { name throws(HandlerError) in
                try layout.place(of: name, "\(aggregate.place).column")
            }
            if let source { try aggregate.check(source.column) }
            sources.append(source)
        }
        var groups = Groups(query, keys: keys, sources: sources)
        var lastRow = 0
        try forEachMatch(in: source, layout, filters, &warnings) { row, number, warnings in
            try groups.add(row, &warnings)
            lastRow = number
            return true
        }
        // 1, 2, 3 is too common to be suspicious by itself.
        let terms = source.totalRows.endsWithoutLabel ? 2 : 3
        if lastRow == source.rowCount, let column = groups.columnEndingWithTotal(ofAtLeast: terms) {
            warnings.noteTotal(
                row: lastRow, of: lastRow, because: "its \"\(column.name)\" value is the sum of the rows above")
        }
        return try groups.table()
    }

    private func rows(of source: any RowSource, _ warnings: inout DataWarnings) throws -> Table {
        var layout = Layout(source.columns)
        var kept: [(column: Column, place: Int)] = []
        let names = query.select.isEmpty ? source.columns.map(\.name) : query.select
        for name in names { kept.append(try layout.place(of: name, "payload.select")) }
        for (number, key) in query.sort.enumerated() {
            let found = try layout.place(of: key.column, "payload.sort[\(number)]")
            if !kept.contains(where: { $0.place == found.place }) { kept.append(found) }
        }
        let filters = try filters(&layout)
        var table = Table(columns: kept.map(\.column), cells: kept.map { _ in [] }, rowCount: 0)
        // Only the first ones of an order are wanted: the others go now and then.
        let bound = query.limit.map { query.sort.isEmpty ? $0 : 2 * $0 + HandlerLimits.dataRows / 10 } ?? .max
        if bound == 0 { return table }
        try forEachMatch(in: source, layout, filters, &warnings) { row, _, _ in
            table.append(kept.lazy.map { row[$0.place] })
            if table.rowCount >= bound {
                if query.sort.isEmpty { return false }
                table = table.taking(try sort(table).prefix(query.limit ?? 0).sorted())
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

    private func sort(_ table: Table) throws(HandlerError) -> [Int] {
        let rows = Array(0..<table.rowCount)
        guard !query.sort.isEmpty else { return rows }
        var keys: [(cells: [Cell], isDescending: Bool)] = []
        for (number, key) in query.sort.enumerated() {
            let place = "payload.sort[\(number)]"
            let index = try Column.index(of: key.column, in: table.columns, place)
            try table.columns[index].checkOrder(place)
            let column = table.columns[index]
            let isRead = column.scale != nil
            keys.append((isRead ? table.cells[index].map(column.value) : table.cells[index], key.isDescending))
        }
        // Swift's sort is stable in practice but does not promise it: the row's number decides last.
        return rows.sorted { a, b in
            for key in keys {
                let (first, second) = (key.cells[a], key.cells[b])
                // Nulls are last in either direction.
                if first.isNull != second.isNull { return second.isNull }
                if Cell.precedes(first, second) { return !key.isDescending }
                if Cell.precedes(second, first) { return key.isDescending }
            }
            return a < b
        }
    }

    private func result(_ table: Table, _ rows: [Int], inputRows: Int, warnings: [String]) throws -> [UInt8] {
        var columns = Array(zip(table.columns, table.cells))
        if !query.select.isEmpty {
            columns = []
            for name in query.select {
                let index = try Column.index(of: name, in: table.columns, "payload.select")
                columns.append((table.columns[index], table.cells[index]))
            }
        }
        // A lower bound, so that a result that cannot fit is not built first.
        let least = rows.count * columns.reduce(2) { $0 + $1.0.name.utf8.count + 5 }
        var bytes: [UInt8] = []
        if least <= Limits.resultBytes {
            var members: [JSONValue.Member] = [
                .init("columns", .array(columns.map { .string($0.0.name) })),
                .init("rows", .array(rows.map { row in .object(columns.map { .init($0.0.name, $0.1[row].json) }) })),
                .init("input_rows", .integer(Int64(inputRows))),
            ]
            if !warnings.isEmpty { members.append(.init("warnings", .array(warnings.map { .string($0) }))) }
            bytes = JSONValue.object(members).bytes
        }
        guard least <= Limits.resultBytes, bytes.count <= Limits.resultBytes else {
            throw HandlerError(
                type: "too_large",
                message: "the output (\(rows.count) rows, \(columns.count) columns) exceeds the result limit of "
                    + "\(Limits.resultBytes) bytes; reduce it with filter, limit, select or aggregate",
                isRetryable: false)
        }
        return bytes
    }
}
