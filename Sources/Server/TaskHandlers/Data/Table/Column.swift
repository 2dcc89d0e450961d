import ApusPrimitives
import ApusTaskExecution

/// The metadata of a table's column, without its cells.
struct Column: Sendable {
    enum Kind: String, Sendable {
        case integer
        case number
        case text
        case boolean
        /// The column has values of several kinds. Occurs only with JSON input.
        case mixed
        /// The column contains only nulls.
        case empty
    }

    /// A sample cell and its row number, to be quoted in an error or a warning.
    struct Example: Sendable {
        var cell: Cell
        /// The row number, starting at 1.
        var row: Int

        var displayText: String { "\(cell.displayText) in row \(row)" }
    }

    var name: String
    var kind: Kind
    /// The first cell that is not a number, for error messages. Nil if there is none.
    var outlier: Example?
    /// The rule for comparing the column's strings as numbers, dates or times. If nil, strings are compared as plain
    /// text.
    var collation: Collation?
    var ambiguity: Ambiguity?

    static func index(ofColumnNamed name: String, in columns: [Column], errorLocation location: String)
        throws(HandlerError) -> Int
    {
        if let index = columns.firstIndex(where: { $0.name == name }) { return index }
        let names = columns.map(\.name)
        let hint =
            nearestName(to: name, among: names).map { "did you mean \"\($0)\"?" }
            ?? "available columns: \(names.prefix(20).joined(separator: ", "))\(names.count > 20 ? " ..." : "")"
        throw .invalidPayload("\(location) refers to unknown column \"\(name)\"; \(hint)")
    }

    /// Throws if there are too many columns or a name occurs twice.
    ///
    /// - Parameter duplicateHint: Advice appended to the error about a duplicate name.
    static func validateColumnNames(_ names: [String], errorLocation location: String, duplicateHint: String = "")
        throws(HandlerError)
    {
        guard names.count <= HandlerLimits.dataColumns else {
            throw .invalidPayload(
                "\(location) has \(names.count) columns, but the limit is \(HandlerLimits.dataColumns)")
        }
        var seen: Set<String> = []
        for name in names where !seen.insert(name).inserted {
            throw .invalidPayload("\(location) has a duplicate column \"\(name)\"\(duplicateHint)")
        }
    }
}

extension Column {
    /// Derives a column's kind from cells that are already typed, because they come from JSON or from a query.
    init(name: String, of cells: [Cell]) {
        var kind = Kind.empty
        var outlier: Example?
        for (row, cell) in cells.enumerated() where !cell.isNull {
            let cellKind: Kind =
                switch cell {
                case .null: .empty
                case .boolean: .boolean
                case .integer: .integer
                case .number: .number
                // A numeral of any length is an integer if it has no fraction and no exponent.
                case .numeral(let text):
                    text.utf8.allSatisfy { $0 < 0x3A && $0 != UInt8(ascii: ".") } ? .integer : .number
                case .text: .text
                }
            if outlier == nil, cellKind == .text || cellKind == .boolean { outlier = Example(cell: cell, row: row + 1) }
            switch (kind, cellKind) {
            case (.empty, _): kind = cellKind
            case (.integer, .number), (.number, .integer): kind = .number
            default: if kind != cellKind { kind = .mixed }
            }
            if kind == .mixed, outlier != nil { break }
        }
        self.init(name: name, kind: kind, outlier: outlier)
    }
}

/// A table whose rows can be iterated repeatedly.
protocol RowSource {
    var columns: [Column] { get }
    var rowCount: Int { get }
    var totalRows: TotalRows { get }

    /// Calls `body` for each row, until `body` returns false.
    ///
    /// - Parameter columnIndices: The indices of the columns to read. Each row contains their cells, in this order.
    func forEachRow(columnIndices: [Int], cancellation: CancellationFlag, whileTrue body: ([Cell]) throws -> Bool)
        throws
}

/// A table in memory, stored by column.
struct DataTable: RowSource {
    var columns: [Column]
    var cells: [[Cell]]
    var rowCount: Int
    var totalRows = TotalRows()

    func forEachRow(columnIndices: [Int], cancellation: CancellationFlag, whileTrue body: ([Cell]) throws -> Bool)
        throws
    {
        var row = columnIndices.map { _ in Cell.null }
        for number in 0..<rowCount {
            for (location, column) in columnIndices.enumerated() { row[location] = cells[column][number] }
            guard try body(row) else { return }
            if number % 1024 == 0 { try cancellation.throwIfCancelled() }
        }
    }

    mutating func append(_ row: some Sequence<Cell>) {
        for (column, cell) in row.enumerated() { cells[column].append(cell) }
        rowCount += 1
    }

    /// Returns a table of the rows at the given indices, in that order.
    func selectingRows(atIndices rows: [Int]) -> DataTable {
        DataTable(columns: columns, cells: cells.map { cells in rows.map { cells[$0] } }, rowCount: rows.count)
    }
}
