import Foundation

/// Columns of text, aligned, as wide as they must be. What does not fit into the given width loses whole columns, those
/// with the greatest `rank` first; then the text of the last column is cut, and then that of the widest ones.
package struct Table {
    package struct Column {
        var title: String
        var isRightAligned = false
        /// 0: never left out.
        var rank = 0
        /// A part of its text is of no use.
        var isWhole = false

        package init(title: String, isRightAligned: Bool = false, rank: Int = 0, isWhole: Bool = false) {
            self.title = title
            self.isRightAligned = isRightAligned
            self.rank = rank
            self.isWhole = isWhole
        }

        /// Numbers and ids are whole by themselves.
        fileprivate var mayBeCut: Bool { !isWhole && !isRightAligned && title != "id" }
    }

    package struct Cell: ExpressibleByStringLiteral {
        var text: String
        var colour: Terminal.Colour?

        package init(_ text: String, _ colour: Terminal.Colour? = nil) {
            self.text = printable(text)
            self.colour = colour
        }

        package init(stringLiteral text: String) { self.init(text) }

        /// A count; `-` if it is not known.
        package init(_ count: (some BinaryInteger)?) { self.init(count.map(compact) ?? "-") }
    }

    var columns: [Column]
    package var rows: [[Cell]]

    package init(columns: [Column], rows: [[Cell]] = []) {
        self.columns = columns
        self.rows = rows
    }

    /// Between two columns.
    private static let gap = "  "
    /// The last column is not cut below this.
    private static let leastText = 12
    /// Nor is any below this, if that is not enough.
    private static let leastName = 6

    /// All columns, in as many tables as it takes to stay within the width; each begins with the first column.
    func folded(width: Int?, terminal: Terminal) -> [String] {
        guard let width else { return lines(width: nil, terminal: terminal) }
        var lines: [String] = []
        var rest = columns.indices.dropFirst()
        repeat {
            var shown = [0]
            while let next = rest.first, shown.count == 1 || widthOf(shown + [next]) <= width {
                shown.append(next)
                rest = rest.dropFirst()
            }
            let part = Table(columns: shown.map { columns[$0] }, rows: rows.map { row in shown.map { row[$0] } })
            lines += (lines.isEmpty ? [] : [""]) + part.lines(width: nil, terminal: terminal)
        } while !rest.isEmpty
        return lines
    }

    private func widthOf(_ column: Int) -> Int {
        max(columns[column].title.count, rows.map { $0[column].text.count }.max() ?? 0)
    }

    private func widthOf(_ shown: [Int]) -> Int {
        shown.map { widthOf($0) }.reduce(0, +) + (shown.count - 1) * Self.gap.count
    }

    /// Lines, the titles first. `width` nil: as wide as it gets.
    package func lines(width: Int?, terminal: Terminal) -> [String] {
        var shown = Array(columns.indices)
        var widths = columns.indices.map { widthOf($0) }
        if let width {
            while widthOf(shown) > width,
                let victim = shown.filter({ columns[$0].rank > 0 }).max(by: { columns[$0].rank < columns[$1].rank })
            {
                shown.removeAll { $0 == victim }
            }
            var excess = widthOf(shown) - width
            if let last = shown.last, columns[last].mayBeCut {
                let cut = max(0, min(excess, widths[last] - Self.leastText))
                widths[last] -= cut
                excess -= cut
            }
            while excess > 0, let widest = shown.filter({ columns[$0].mayBeCut }).max(by: { widths[$0] < widths[$1] }),
                widths[widest] > Self.leastName
            {
                widths[widest] -= 1
                excess -= 1
            }
        }
        func line(_ cells: [Cell]) -> String {
            var text = ""
            for (place, column) in shown.enumerated() {
                let isLast = place == shown.count - 1
                var cell = cells[column]
                cell.text = clipped(cell.text, widths[column])
                let fill = String(repeating: " ", count: max(0, widths[column] - cell.text.count))
                let painted = terminal.paint(cell.text, cell.colour)
                text += columns[column].isRightAligned ? fill + painted : painted + (isLast ? "" : fill)
                if !isLast { text += Self.gap }
            }
            return text
        }
        return [line(columns.map { Cell($0.title.uppercased(), .grey) })] + rows.map(line)
    }
}

/// At most six characters: `99999`, then `100k`, `12345k`, `100M`.
func compact(_ count: some BinaryInteger) -> String {
    if count < 100_000 { return String(count) }
    if count < 100_000_000 { return String(count / 1000) + "k" }
    return String(count / 1_000_000) + "M"
}

/// At most seven characters: `512 B`, `9.9 kB`, `640 MB`, `1.2 GB`. Powers of 1000.
func bytesText(_ count: UInt64) -> String {
    if count < 1000 { return "\(count) B" }
    var value = Double(count) / 1000
    var units = ["kB", "MB", "GB", "TB"][...]
    // 999.5 would be written as 1000.
    while value >= 999.5, units.count > 1 {
        value /= 1000
        units = units.dropFirst()
    }
    let digits = value < 9.95 ? 1 : 0
    return String(format: "%.\(digits)f ", value) + (units.first ?? "")
}

/// The text, or its beginning and an ellipsis.
func clipped(_ text: String, _ length: Int) -> String {
    text.count <= length ? text : text.prefix(length - 1) + "…"
}
