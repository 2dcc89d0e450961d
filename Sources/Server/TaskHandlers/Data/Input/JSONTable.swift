import ApusTaskExecution

/// Builds a table from JSON objects.
///
/// Strings go through the same type inference as CSV fields, so they compare and add up as the numbers, dates or times they spell.
/// They remain strings unless `types` converts them: the author of `"12345"` chose not to write a number.
enum JSONTable {
    private static let location = "the JSON input"

    /// Returns the rows of a JSON input: one array, one object per line, or the arrays at `recordPath` in each
    /// document.
    static func rows(in documents: [OrderedJSON], recordPath: String?) throws(HandlerError) -> [OrderedJSON] {
        let hint = documents.first.flatMap(pathOfRecords).map { "set \"record_path\": \"\($0)\" in payload.input" }
        guard let recordPath else {
            if documents.count == 1, case .array(let rows) = documents[0] { return rows }
            if let hint {
                throw .invalidPayload("\(location) has a nested array of objects; \(hint) to use it as the rows")
            }
            return documents
        }
        var rows: [OrderedJSON] = []
        for document in documents {
            let found = value(at: recordPath[...], in: document)
            guard case .array(let elements)? = found else {
                throw .invalidPayload(
                    """
                    payload.input.record_path "\(recordPath)" points to \(found?.kind ?? "nothing"), expected an \
                    array
                    """
                        + (hint.map { "; \($0)" } ?? ""))
            }
            rows += elements
        }
        return rows
    }

    /// Returns the value at a dot-separated path of member names. A name may itself contain dots.
    private static func value(at path: Substring, in document: OrderedJSON) -> OrderedJSON? {
        guard case .object(let members) = document else { return nil }
        for member in members {
            if member.name == path { return member.value }
            if path.hasPrefix(member.name + "."),
                let found = value(at: path.dropFirst(member.name.count + 1), in: member.value)
            {
                return found
            }
        }
        return nil
    }

    /// Returns the path of the first array of objects inside an object, or nil if there is none.
    private static func pathOfRecords(in document: OrderedJSON) -> String? {
        guard case .object(let members) = document else { return nil }
        for member in members {
            if case .array(let elements) = member.value, case .object? = elements.first { return member.name }
            if let rest = pathOfRecords(in: member.value) { return "\(member.name).\(rest)" }
        }
        return nil
    }

    /// Builds a table from JSON objects.
    ///
    /// - Parameter wanted: The names of the columns that the query uses, or nil for all. Other columns are not
    ///   converted.
    static func makeTable(
        of rows: ArraySlice<OrderedJSON>, _ typing: ColumnTyping, wanted: Set<String>?, _ flag: CancellationFlag
    ) throws -> Table {
        var (names, cells) = try transposed(rows, flag)
        var totalRows = TotalRows()
        for row in 0..<rows.count {
            totalRows.recordIfTotalRow(row: row + 1, fieldCount: cells.count) {
                Array(cells[$0][row].spelling.utf8)[...]
            }
        }
        func columnTallies(_ wanted: Set<String>?) throws -> [ColumnTally] {
            try zip(names, cells).map {
                try tallyCells($1, into: typing.makeTally(for: $0, wanted: wanted), typing, flag)
            }
        }
        var columns = try typing.inferColumns(of: try columnTallies(wanted)) { try columnTallies(nil) }
        for index in columns.indices where wanted?.contains(names[index]) ?? true {
            try convert(&cells[index], of: columns[index], typing, flag)
            if typing.types[names[index]] == nil {
                columns[index] = mergedColumn(of: cells[index], inferred: columns[index])
            }
        }
        return Table(columns: columns, cells: cells, rowCount: rows.count, totalRows: totalRows)
    }

    /// Returns whether a cell is interpreted by its spelling. A JSON number is unambiguous, unless its column has
    /// another declared type.
    private static func shouldParseCellText(_ cell: Cell, as type: ColumnType?) -> Bool {
        switch cell {
        case .null: false
        case .text: true
        case .boolean: type != nil
        case .integer, .number, .numeral: type != nil && type != .number
        }
    }

    private static func tallyCells(
        _ cells: [Cell], into empty: ColumnTally, _ typing: ColumnTyping, _ flag: CancellationFlag
    ) throws -> ColumnTally {
        guard empty.isWanted else { return empty }
        var tally = empty
        for (row, cell) in cells.enumerated() where shouldParseCellText(cell, as: tally.type) {
            if let field = typing.nonMissingValue(Array(cell.spelling.utf8)[...]) { tally.add(field, row: row + 1) }
            if row % 1024 == 0 { try flag.throwIfCancelled() }
        }
        return tally
    }

    /// Replaces the values listed in `missing` with null, and converts the others to the column's declared type.
    private static func convert(
        _ cells: inout [Cell], of column: Column, _ typing: ColumnTyping, _ flag: CancellationFlag
    ) throws {
        let type = typing.types[column.name]
        guard type != nil || !typing.missing.isEmpty else { return }
        for row in cells.indices where !cells[row].isNull {
            let text = cells[row].spelling
            let trimmed = ColumnTyping.trimmed(text)
            if typing.missing.contains(trimmed) || trimmed.isEmpty && type != nil && type != .text {
                cells[row] = .null
            } else if let type, shouldParseCellText(cells[row], as: type) {
                cells[row] = try typing.convert(text, to: type, in: column, row: row + 1, at: location)
            }
            if row % 1024 == 0 { try flag.throwIfCancelled() }
        }
    }

    /// Combines the JSON types of a column's cells with what was inferred from its strings.
    private static func mergedColumn(of cells: [Cell], inferred: Column) -> Column {
        var column = Column(name: inferred.name, of: cells)
        let hasOnlyNumerals = inferred.kind == .integer || inferred.kind == .number
        let collation = hasOnlyNumerals ? Collation(format: .decimalPoint, unit: .none) : inferred.collation
        if column.kind == .text {
            (column.collation, column.ambiguity, column.outlier) = (
                collation, inferred.ambiguity, inferred.outlier ?? column.outlier
            )
        } else if column.kind == .mixed, !cells.contains(where: { if case .boolean = $0 { true } else { false } }) {
            // In a column with JSON numbers, strings are comparable only if they are blank or spell numbers without a
            // unit.
            column.ambiguity = inferred.ambiguity
            if inferred.kind == .empty {
                column.collation = Collation(format: .decimalPoint, unit: .none)
            } else if let collation, collation.format.family == .numbers, collation.unit.merged(with: .none) != nil {
                column.collation = collation
            }
        }
        return column
    }

    /// Converts rows to columns, ordered by their first occurrence. A field that a row lacks is null.
    private static func transposed(
        _ rows: ArraySlice<OrderedJSON>, _ flag: CancellationFlag
    ) throws -> (names: [String], cells: [[Cell]]) {
        var indices: [String: Int] = [:]
        var names: [String] = []
        var columns: [[Cell]] = []
        for (number, row) in rows.enumerated() {
            guard case .object(let members) = row else {
                throw HandlerError.invalidPayload("row \(number + 1) is \(row.kind), expected an object")
            }
            for member in members {
                guard let cell = Cell(member.value) else {
                    throw HandlerError.invalidPayload(
                        "row \(number + 1), column \"\(member.name)\" is \(member.value.kind), expected a single value")
                }
                let index = indices[member.name] ?? columns.count
                if index == columns.count {
                    guard columns.count < HandlerLimits.dataColumns else {
                        throw HandlerError.invalidPayload(
                            "the rows have more than \(HandlerLimits.dataColumns) columns")
                    }
                    indices[member.name] = index
                    names.append(member.name)
                    columns.append(Array(repeating: .null, count: number))
                }
                guard columns[index].count == number else {
                    throw HandlerError.invalidPayload("row \(number + 1) has a duplicate column \"\(member.name)\"")
                }
                columns[index].append(cell)
            }
            for index in columns.indices where columns[index].count <= number { columns[index].append(.null) }
            guard number < HandlerLimits.dataRows, (number + 1) * columns.count <= HandlerLimits.dataCells else {
                throw HandlerError(
                    type: "too_large",
                    message:
                        "the input has more than \(HandlerLimits.dataRows) rows or "
                        + "\(HandlerLimits.dataCells) cells; split it, or use CSV, which is streamed",
                    isRetryable: false)
            }
            if number % 1024 == 0 { try flag.throwIfCancelled() }
        }
        return (names, columns)
    }
}
