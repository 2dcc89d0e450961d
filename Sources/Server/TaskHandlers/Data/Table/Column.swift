import ApusPrimitives
import ApusTaskExecution

/// A column of a table, without its cells.
struct Column: Sendable {
    enum Kind: String, Sendable {
        case integer
        case number
        case text
        case boolean
        /// Values of several kinds (only from JSON).
        case mixed
        /// Nothing but nulls.
        case empty
    }

    /// A cell to name in a message.
    struct Example: Sendable {
        var cell: Cell
        /// From 1.
        var row: Int

        var displayText: String { "\(cell.displayText) in row \(row)" }
    }

    var name: String
    var kind: Kind
    /// The first cell that is no number, if it has such.
    var outlier: Example?
    /// How its texts compare; nil: by their letters.
    var collation: Collation?
    var ambiguity: Ambiguity?

    static func index(of name: String, in columns: [Column], _ location: String) throws(HandlerError) -> Int {
        if let index = columns.firstIndex(where: { $0.name == name }) { return index }
        let names = columns.map(\.name)
        let hint =
            nearestName(to: name, among: names).map { "did you mean \"\($0)\"?" }
            ?? "available columns: \(names.prefix(20).joined(separator: ", "))\(names.count > 20 ? " ..." : "")"
        throw .invalidPayload("\(location) refers to unknown column \"\(name)\"; \(hint)")
    }

    /// - Parameter cure: what to do about a name that is there twice.
    static func checkNames(_ names: [String], _ location: String, duplicateHint: String = "") throws(HandlerError) {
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
    /// Of values that know what they are: from JSON, or made by a query.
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
                // However long it is, it is an integer without a fraction and an exponent.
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

/// Rows that can be gone through as often as needed.
protocol RowSource {
    var columns: [Column] { get }
    var rowCount: Int { get }
    var totalRows: TotalRows { get }

    /// - Parameters:
    ///   - wanted: numbers of columns. A row has the cells of those, in that order.
    ///   - body: returns whether it wants more.
    func forEachRow(_ wanted: [Int], _ flag: CancellationFlag, _ body: ([Cell]) throws -> Bool) throws
}

/// Rows in memory, stored by column.
struct Table: RowSource {
    var columns: [Column]
    var cells: [[Cell]]
    var rowCount: Int
    var totalRows = TotalRows()

    func forEachRow(_ wanted: [Int], _ flag: CancellationFlag, _ body: ([Cell]) throws -> Bool) throws {
        var row = wanted.map { _ in Cell.null }
        for number in 0..<rowCount {
            for (location, column) in wanted.enumerated() { row[location] = cells[column][number] }
            guard try body(row) else { return }
            if number % 1024 == 0 { try flag.throwIfCancelled() }
        }
    }

    mutating func append(_ row: some Sequence<Cell>) {
        for (column, cell) in row.enumerated() { cells[column].append(cell) }
        rowCount += 1
    }

    /// The rows of these numbers, in that order.
    func selectingRows(_ rows: [Int]) -> Table {
        Table(columns: columns, cells: cells.map { cells in rows.map { cells[$0] } }, rowCount: rows.count)
    }
}
