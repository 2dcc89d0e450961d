import Foundation

/// A table that fills the screen width, with columns that keep their positions while the values change.
struct TopTable {
    struct Column {
        var title: String
        /// The minimum width of the column, in characters.
        var minWidth: Int
        var maxWidth: Int
        var isRightAligned = true
        /// True if sorting by this column starts with the smallest value.
        var isAscending = false
        /// The order in which columns are hidden when the screen is too narrow: higher values first, and the rightmost
        /// among equal values. The first column is never hidden.
        var dropPriority = 0
        /// The field that holds the column's numeric value in `--json`. Nil if there is none.
        var key: String?

        static func nameColumn(_ title: String) -> Column {
            textColumn(title, width: 10...40)
        }

        /// Creates a text column that grows within `width` to fit its longest value.
        static func textColumn(_ title: String, width: ClosedRange<Int>, dropPriority: Int = 0) -> Column {
            Column(
                title: title, minWidth: width.lowerBound, maxWidth: width.upperBound, isRightAligned: false,
                isAscending: true,
                dropPriority: dropPriority)
        }

        /// Creates a column for the time since an event, which sorts the newest first.
        static func elapsedTimeColumn(_ title: String) -> Column {
            Column(title: title, minWidth: 7, maxWidth: 7, isAscending: true)
        }

        static func numberColumn(_ title: String, width: Int, dropPriority: Int = 0, jsonKey: String? = nil) -> Column {
            Column(title: title, minWidth: width, maxWidth: width, dropPriority: dropPriority, key: jsonKey)
        }

        static func barColumn(_ title: String, dropPriority: Int = 0, jsonKey: String? = nil) -> Column {
            Column(
                title: title, minWidth: title.count + 1, maxWidth: 32, isRightAligned: false,
                dropPriority: dropPriority, key: jsonKey)
        }
    }

    struct Cell: Equatable {
        enum Content: Equatable {
            case text(String)
            /// A bar that fills this fraction of the column's width.
            case bar(Double)
            /// The number of busy slots, out of a total.
            case slots(Int, of: Int)
            /// A task ID. If it does not fit, only its end is shown, because IDs differ mostly at the end.
            case id(String)

            /// The text that the filter searches.
            var text: String {
                switch self {
                case .text(let text), .id(let text): text
                case .bar, .slots: ""
                }
            }
        }
        var content: Content
        /// The value to sort by. Cells with a nil value sort last, by their text and then by row name.
        var sortValue: Double?
        var color: Terminal.Color?

        static func textCell(_ text: String, sortValue order: Double? = nil, color: Terminal.Color? = nil) -> Cell {
            Cell(content: .text(text), sortValue: order, color: color)
        }

        static func countCell(_ count: (some BinaryInteger)?) -> Cell {
            .textCell(count.map(formatCount) ?? "-", sortValue: count.map { Double($0) })
        }

        static func rateCell(_ rate: Double?) -> Cell {
            .textCell(
                rate.map { $0 < 99.95 ? String(format: "%.1f", $0) : formatCount(Int($0.rounded())) } ?? "-",
                sortValue: rate)
        }

        static func durationCell(seconds: Double?) -> Cell {
            .textCell(seconds.map(formatShortDuration) ?? "-", sortValue: seconds)
        }
    }

    struct Row: Equatable {
        /// The identifier of the row, which is unique in the table.
        var name: String
        var cells: [Cell]
    }

    var columns: [Column]
    var rows: [Row]
    /// The index of the column to sort by unless the user chooses another.
    var defaultSortColumn: Int

    /// Keeps only the rows in which a cell contains `text`, ignoring case.
    mutating func keepRows(containing text: String) {
        guard !text.isEmpty else { return }
        rows.removeAll { row in !row.cells.contains { $0.content.text.localizedCaseInsensitiveContains(text) } }
    }

    /// Returns the row names, sorted by a column.
    func sortedRowNames(byColumn column: Int, isReversed: Bool) -> [String] {
        let isAscending = columns[column].isAscending != isReversed
        return rows.sorted { row, other in
            let (a, b) = (row.cells[column].sortValue, other.cells[column].sortValue)
            if a != b {
                // Unknown values come last in both sort directions.
                guard let a, let b else { return a != nil }
                return isAscending ? a < b : a > b
            }
            let (left, right) =
                a == nil ? (row.cells[column].content.text, other.cells[column].content.text) : ("", "")
            guard left != right else { return row.name < other.name }
            return isAscending ? left < right : left > right
        }.map(\.name)
    }

    /// The table as plain text for scripts, with numbers in place of bars.
    var plainTable: TextTable {
        let shown = columns.indices.filter { columns[$0].title != "SLOTS" }
        var table = TextTable(columns: shown.map { TextTable.Column(title: columns[$0].title, isRightAligned: $0 > 0) })
        let rows = Dictionary(rows.map { ($0.name, $0) }) { first, _ in first }
        table.rows = sortedRowNames(byColumn: defaultSortColumn, isReversed: false).compactMap { rows[$0] }.map { row in
            shown.map { column in
                let cell = row.cells[column]
                if case .bar(let fraction) = cell.content {
                    return TextTable.Cell(String(format: "%.1f%%", fraction * 100))
                }
                return TextTable.Cell(escapeControlCharacters(cell.content.text, newlineReplacement: " "), cell.color)
            }
        }
        return table
    }

    // MARK: Drawing

    private static let gap = 2

    /// The columns that fit on screen, with their widths.
    struct Layout {
        var parts: [(column: Int, width: Int)]
    }

    func layout(width: Int) -> Layout {
        var shown = Array(columns.indices)
        func requiredWidth() -> Int { shown.reduce(0) { $0 + columns[$1].minWidth } + (shown.count - 1) * Self.gap }
        while requiredWidth() > width, shown.count > 1 {
            let droppedColumn = shown.dropFirst().max {
                (columns[$0].dropPriority, $0) < (columns[$1].dropPriority, $1)
            }
            shown.removeAll { $0 == droppedColumn }
        }
        var widths = shown.map { columns[$0].minWidth }
        var rest = width - requiredWidth()
        for (position, column) in shown.enumerated()
        where rest > 0 && columns[column].maxWidth > columns[column].minWidth {
            let extra = min(rest, max(0, preferredWidth(ofColumn: column) - widths[position]))
            widths[position] += extra
            rest -= extra
        }
        return Layout(parts: Array(zip(shown, widths)))
    }

    /// Returns the width that a column can use, up to `maxWidth`: text needs only its length, and bars use any width.
    private func preferredWidth(ofColumn column: Int) -> Int {
        let texts = rows.map { row -> Int in
            switch row.cells[column].content {
            case .text(let text), .id(let text): ScreenText.displayWidth(of: text)
            case .bar, .slots: .max
            }
        }
        return min(columns[column].maxWidth, texts.max() ?? .max)
    }

    /// Renders the column titles.
    ///
    /// - Parameter sortColumn: The index of the column that the rows are sorted by, which gets an arrow.
    func headerLine(_ layout: Layout, sortColumn: Int, isReversed: Bool, terminal: Terminal) -> String {
        let cells = layout.parts.map { column, width -> String in
            let isAscending = columns[column].isAscending != isReversed
            var title = columns[column].title
            if column == sortColumn {
                // If the title fills the column, the arrow replaces its last letter so that the width does not change.
                title = ScreenText.displayWidth(of: title) < width ? title : String(title.dropLast())
                title += isAscending ? "▴" : "▾"
            }
            let text = ScreenText.paddedOrTruncated(title, to: width, isRightAligned: columns[column].isRightAligned)
            return terminal.colorize(text, column == sortColumn ? .bold : .gray)
        }
        return cells.joined(separator: String(repeating: " ", count: Self.gap))
    }

    func renderRow(_ row: Row, layout: Layout, terminal: Terminal) -> String {
        layout.parts.map { column, width in
            let cell = row.cells[column]
            let text: String =
                switch cell.content {
                case .text(let text):
                    ScreenText.paddedOrTruncated(
                        escapeControlCharacters(text, newlineReplacement: " "), to: width,
                        isRightAligned: columns[column].isRightAligned)
                case .id(let id):
                    ScreenText.paddedOrTruncated(id.count <= width ? id : "…" + id.suffix(width - 1), to: width)
                case .bar(let fraction): ScreenText.paddedOrTruncated(Self.renderBar(fraction, width: width), to: width)
                case .slots(let busy, let all):
                    ScreenText.paddedOrTruncated(Self.renderSlots(busy: busy, outOf: all, width: width), to: width)
                }
            return terminal.colorize(text, cell.color)
        }.joined(separator: String(repeating: " ", count: Self.gap))
    }

    /// Renders a horizontal bar with a resolution of one eighth of a character.
    static func renderBar(_ fraction: Double, width: Int) -> String {
        let eighths = Int((min(1, max(0, fraction)) * Double(width * 8)).rounded())
        // A nonzero value always gets a visible bar.
        guard eighths > 0 else { return fraction > 0 ? "▏" : "" }
        let rest = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"][eighths % 8]
        return String(repeating: "█", count: eighths / 8) + rest
    }

    /// Renders one square per slot, or a bar if the squares do not fit.
    static func renderSlots(busy: Int, outOf all: Int, width: Int) -> String {
        guard all <= width else { return renderBar(Double(busy) / Double(max(1, all)), width: width) }
        return String(repeating: "■", count: min(busy, all)) + String(repeating: "□", count: max(0, all - busy))
    }
}
