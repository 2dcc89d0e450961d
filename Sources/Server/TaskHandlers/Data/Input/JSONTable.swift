import ApusTaskExecution

/// Builds a table from JSON objects.
///
/// Strings go through the same type inference as CSV fields, so a string that represents a number, date or time is
/// compared and summed as that value. The cells remain strings unless the query's `types` option converts them, because
/// a quoted value such as `"12345"` was deliberately not written as a number.
enum JSONTable {
    private static let location = "the JSON input"

    /// Returns the rows of a JSON input: one array, one object per line, or the arrays at `recordPath` in each
    /// document.
    static func rows(in documents: [OrderedJSON], recordPath: String?) throws(HandlerError) -> [OrderedJSON] {
        let hint = documents.first.flatMap(pathOfFirstObjectArray).map {
            "set \"record_path\": \"\($0)\" in payload.input"
        }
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

    /// Returns the value at a dot-separated path of member names, or nil if there is none. A name may itself contain
    /// dots.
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
    private static func pathOfFirstObjectArray(in document: OrderedJSON) -> String? {
        guard case .object(let members) = document else { return nil }
        for member in members {
            if case .array(let elements) = member.value, case .object? = elements.first { return member.name }
            if let rest = pathOfFirstObjectArray(in: member.value) { return "\(member.name).\(rest)" }
        }
        return nil
    }

    /// Builds a table from JSON objects.
    ///
    /// - Parameter wantedColumns: The names of the columns that the query uses, or nil for all. Other columns are not
    ///   converted.
    static func makeTable(
        of rows: ArraySlice<OrderedJSON>, _ typing: ColumnTyping, wantedColumns: Set<String>?,
        _ cancellation: CancellationFlag
    ) throws -> DataTable {
        var (names, cells) = try columnsOfCells(from: rows, cancellation: cancellation)
        var totalRows = TotalRows()
        for row in 0..<rows.count {
            totalRows.recordIfTotalRow(rowNumber: row + 1, fieldCount: cells.count) {
                Array(cells[$0][row].spelling.utf8)[...]
            }
        }
        func columnTallies(_ wantedColumns: Set<String>?) throws -> [ColumnTally] {
            try zip(names, cells).map {
                try tallyCells(
                    $1, into: typing.makeTally(forColumnNamed: $0, wantedColumns: wantedColumns), typing, cancellation)
            }
        }
        var columns = try typing.inferColumns(from: try columnTallies(wantedColumns)) { try columnTallies(nil) }
        for index in columns.indices where wantedColumns?.contains(names[index]) ?? true {
            try applyDeclaredType(to: &cells[index], of: columns[index], typing: typing, cancellation: cancellation)
            if typing.types[names[index]] == nil {
                columns[index] = combinedColumn(ofTypedCells: cells[index], inferredFromStrings: columns[index])
            }
        }
        return DataTable(columns: columns, cells: cells, rowCount: rows.count, totalRows: totalRows)
    }

    /// Returns whether a cell's text must be parsed to determine its value. This is true for strings, and for booleans
    /// and numbers whose column has a different declared type.
    private static func shouldParseCellText(_ cell: Cell, as type: ColumnType?) -> Bool {
        switch cell {
        case .null: false
        case .text: true
        case .boolean: type != nil
        case .integer, .number, .numeral: type != nil && type != .number
        }
    }

    private static func tallyCells(
        _ cells: [Cell], into emptyTally: ColumnTally, _ typing: ColumnTyping, _ cancellation: CancellationFlag
    ) throws -> ColumnTally {
        guard emptyTally.isWanted else { return emptyTally }
        var tally = emptyTally
        for (row, cell) in cells.enumerated() where shouldParseCellText(cell, as: tally.type) {
            if let field = typing.nonMissingValue(Array(cell.spelling.utf8)[...]) {
                tally.addField(field, rowNumber: row + 1)
            }
            if row % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
        return tally
    }

    /// Replaces the values listed in `typing.missing` with null, and converts the other cells to the column's declared
    /// type.
    private static func applyDeclaredType(
        to cells: inout [Cell], of column: Column, typing: ColumnTyping, cancellation: CancellationFlag
    ) throws {
        let type = typing.types[column.name]
        guard type != nil || !typing.missing.isEmpty else { return }
        for row in cells.indices where !cells[row].isNull {
            let text = cells[row].spelling
            let trimmed = ColumnTyping.trimmed(text)
            if typing.missing.contains(trimmed) || trimmed.isEmpty && type != nil && type != .text {
                cells[row] = .null
            } else if let type, shouldParseCellText(cells[row], as: type) {
                cells[row] = try typing.convertCellText(
                    text, to: type, in: column, rowNumber: row + 1, errorLocation: location)
            }
            if row % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
    }

    /// Returns the metadata of a column, combining the JSON types of its cells with the formats that were inferred from
    /// its strings.
    private static func combinedColumn(ofTypedCells cells: [Cell], inferredFromStrings: Column) -> Column {
        var column = Column(name: inferredFromStrings.name, of: cells)
        let hasOnlyNumerals = inferredFromStrings.kind == .integer || inferredFromStrings.kind == .number
        let collation = hasOnlyNumerals ? Collation(format: .decimalPoint, unit: .none) : inferredFromStrings.collation
        if column.kind == .text {
            (column.collation, column.ambiguity, column.outlier) = (
                collation, inferredFromStrings.ambiguity, inferredFromStrings.outlier ?? column.outlier
            )
        } else if column.kind == .mixed, !cells.contains(where: { if case .boolean = $0 { true } else { false } }) {
            // This column mixes JSON numbers and strings. Its cells can be compared only if the strings are blank, or
            // contain numbers without a unit.
            column.ambiguity = inferredFromStrings.ambiguity
            if inferredFromStrings.kind == .empty {
                column.collation = Collation(format: .decimalPoint, unit: .none)
            } else if let collation, collation.format.family == .numbers, collation.unit.merged(with: .none) != nil {
                column.collation = collation
            }
        }
        return column
    }

    /// Converts rows to columns, ordered by their first occurrence. A field that a row lacks is null.
    private static func columnsOfCells(
        from rows: ArraySlice<OrderedJSON>, cancellation: CancellationFlag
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
            if number % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
        return (names, columns)
    }
}
