import Foundation

/// A table of aligned text columns, each as wide as its content.
///
/// A table that exceeds the available width first drops whole columns, highest `dropPriority` first. It then truncates
/// the last column, and finally the widest columns.
package struct TextTable {
    package struct Column {
        var title: String
        var isRightAligned = false
        /// Columns with higher values are dropped first. A column with 0 is never dropped.
        var dropPriority = 0
        /// True if the column's values are always shown in full, because a truncated value would be useless.
        var isNeverTruncated = false

        package init(title: String, isRightAligned: Bool = false, dropPriority: Int = 0, isNeverTruncated: Bool = false)
        {
            self.title = title
            self.isRightAligned = isRightAligned
            self.dropPriority = dropPriority
            self.isNeverTruncated = isNeverTruncated
        }

        /// Whether the column may be truncated. Numbers and IDs never are.
        fileprivate var isTruncatable: Bool { !isNeverTruncated && !isRightAligned && title != "id" }
    }

    package struct Cell: ExpressibleByStringLiteral {
        var text: String
        var color: Terminal.Color?

        package init(_ text: String, _ color: Terminal.Color? = nil) {
            self.text = escapeControlCharacters(text)
            self.color = color
        }

        package init(stringLiteral text: String) { self.init(text) }

        /// Creates a cell for a count, which shows `-` if the count is nil.
        package init(_ count: (some BinaryInteger)?) { self.init(count.map(formatCount) ?? "-") }
    }

    var columns: [Column]
    package var rows: [[Cell]]

    package init(columns: [Column], rows: [[Cell]] = []) {
        self.columns = columns
        self.rows = rows
    }

    /// The separator between columns.
    private static let gap = "  "
    /// When a table is too wide, its last column is truncated first, but only down to this width.
    private static let minLastColumnWidth = 12
    /// The width below which no column is truncated.
    private static let minColumnWidth = 6

    /// Renders all columns, split into as many tables as needed to fit `width`. Each table repeats the first column.
    func renderSplitTables(width: Int?, terminal: Terminal) -> [String] {
        guard let width else { return renderLines(width: nil, terminal: terminal) }
        var lines: [String] = []
        var rest = columns.indices.dropFirst()
        repeat {
            var shownColumnIndices = [0]
            while let next = rest.first,
                shownColumnIndices.count == 1 || requiredWidth(shownColumnIndices + [next]) <= width
            {
                shownColumnIndices.append(next)
                rest = rest.dropFirst()
            }
            let part = TextTable(
                columns: shownColumnIndices.map { columns[$0] },
                rows: rows.map { row in shownColumnIndices.map { row[$0] } })
            lines += (lines.isEmpty ? [] : [""]) + part.renderLines(width: nil, terminal: terminal)
        } while !rest.isEmpty
        return lines
    }

    private func requiredWidth(_ columnIndex: Int) -> Int {
        max(columns[columnIndex].title.count, rows.map { $0[columnIndex].text.count }.max() ?? 0)
    }

    private func requiredWidth(_ shownColumnIndices: [Int]) -> Int {
        shownColumnIndices.map { requiredWidth($0) }.reduce(0, +) + (shownColumnIndices.count - 1) * Self.gap.count
    }

    /// Renders the header line and the rows. A nil `width` means unlimited.
    package func renderLines(width: Int?, terminal: Terminal) -> [String] {
        var shownColumnIndices = Array(columns.indices)
        var widths = columns.indices.map { requiredWidth($0) }
        if let width {
            while requiredWidth(shownColumnIndices) > width,
                let droppedColumn = shownColumnIndices.filter({ columns[$0].dropPriority > 0 }).max(by: {
                    columns[$0].dropPriority < columns[$1].dropPriority
                })
            {
                shownColumnIndices.removeAll { $0 == droppedColumn }
            }
            var excess = requiredWidth(shownColumnIndices) - width
            if let last = shownColumnIndices.last, columns[last].isTruncatable {
                let reduction = max(0, min(excess, widths[last] - Self.minLastColumnWidth))
                widths[last] -= reduction
                excess -= reduction
            }
            while excess > 0,
                let widest = shownColumnIndices.filter({ columns[$0].isTruncatable }).max(by: {
                    widths[$0] < widths[$1]
                }),
                widths[widest] > Self.minColumnWidth
            {
                widths[widest] -= 1
                excess -= 1
            }
        }
        func renderRow(_ cells: [Cell]) -> String {
            var text = ""
            for (position, columnIndex) in shownColumnIndices.enumerated() {
                let isLast = position == shownColumnIndices.count - 1
                var cell = cells[columnIndex]
                cell.text = truncateText(cell.text, to: widths[columnIndex])
                let fill = String(repeating: " ", count: max(0, widths[columnIndex] - cell.text.count))
                let painted = terminal.colorize(cell.text, cell.color)
                text += columns[columnIndex].isRightAligned ? fill + painted : painted + (isLast ? "" : fill)
                if !isLast { text += Self.gap }
            }
            return text
        }
        return [renderRow(columns.map { Cell($0.title.uppercased(), .gray) })] + rows.map(renderRow)
    }
}

/// Formats a count in at most six characters: `99999`, then `100k`, `12345k`, `100M`.
func formatCount(_ count: some BinaryInteger) -> String {
    if count < 100_000 { return String(count) }
    if count < 100_000_000 { return String(count / 1000) + "k" }
    return String(count / 1_000_000) + "M"
}

/// Formats a size in at most seven characters, with units in powers of 1000: `512 B`, `9.9 kB`, `640 MB`, `1.2 GB`.
func formatBytes(_ count: UInt64) -> String {
    if count < 1000 { return "\(count) B" }
    var value = Double(count) / 1000
    var units = ["kB", "MB", "GB", "TB"][...]
    // Switch to the next unit from 999.5 up, because such a value would be printed as 1000.
    while value >= 999.5, units.count > 1 {
        value /= 1000
        units = units.dropFirst()
    }
    let digits = value < 9.95 ? 1 : 0
    return String(format: "%.\(digits)f ", value) + (units.first ?? "")
}

/// Shortens text to at most `length` characters, ending in an ellipsis if anything was removed.
func truncateText(_ text: String, to length: Int) -> String {
    text.count <= length ? text : text.prefix(length - 1) + "…"
}

extension TextTable {
    /// Adds a column with one value for each row, unless all values are nil.
    mutating func insertColumn(_ title: String, at position: Int, ifAnyOf values: [String?]) {
        guard values.contains(where: { $0 != nil }) else { return }
        columns.insert(Column(title: title, dropPriority: 1), at: position)
        for (row, value) in values.enumerated() {
            rows[row].insert(Cell(truncateText(value ?? "", to: 20)), at: position)
        }
    }
}
