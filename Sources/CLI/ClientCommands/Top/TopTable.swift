import Foundation

/// A table that fills the width, with columns that keep their place while numbers change.
struct TopTable {
    struct Column {
        var title: String
        /// Characters that it needs, and those that it can use.
        var least: Int
        var most: Int
        var isRightAligned = true
        /// Begins with the least when it is sorted by.
        var isAscending = false
        /// Those with the greatest go first when there is no room, and then the last ones. The first column always stays.
        var rank = 0
        /// The field that holds the column's numeric value in `--json`. Nil if there is none.
        var key: String?

        static func name(_ title: String) -> Column {
            text(title, 10...40)
        }

        /// - Parameter width: as much of it as the longest text takes.
        static func text(_ title: String, _ width: ClosedRange<Int>, rank: Int = 0) -> Column {
            Column(
                title: title, least: width.lowerBound, most: width.upperBound, isRightAligned: false, isAscending: true,
                rank: rank)
        }

        /// Seconds since something happened: the newest first.
        static func ago(_ title: String) -> Column { Column(title: title, least: 7, most: 7, isAscending: true) }

        static func number(_ title: String, _ width: Int, rank: Int = 0, key: String? = nil) -> Column {
            Column(title: title, least: width, most: width, rank: rank, key: key)
        }

        static func bar(_ title: String, rank: Int = 0, key: String? = nil) -> Column {
            Column(title: title, least: title.count + 1, most: 32, isRightAligned: false, rank: rank, key: key)
        }
    }

    struct Cell: Equatable {
        enum Content: Equatable {
            case text(String)
            /// A part of the column's width.
            case bar(Double)
            /// So many of so many.
            case slots(Int, of: Int)
            /// Whole, or its end, which tells it from others.
            case id(String)

            /// What a user may look for.
            var text: String {
                switch self {
                case .text(let text), .id(let text): text
                case .bar, .slots: ""
                }
            }
        }
        var content: Content
        /// What it is sorted by; nil: after all others, and by the name.
        var order: Double?
        var colour: Terminal.Colour?

        static func text(_ text: String, order: Double? = nil, _ colour: Terminal.Colour? = nil) -> Cell {
            Cell(content: .text(text), order: order, colour: colour)
        }

        static func count(_ count: (some BinaryInteger)?) -> Cell {
            .text(count.map(compact) ?? "-", order: count.map { Double($0) })
        }

        static func rate(_ rate: Double?) -> Cell {
            .text(rate.map { $0 < 99.95 ? String(format: "%.1f", $0) : compact(Int($0.rounded())) } ?? "-", order: rate)
        }

        static func time(_ seconds: Double?) -> Cell { .text(seconds.map(brief) ?? "-", order: seconds) }
    }

    struct Row: Equatable {
        /// Unique in the table.
        var name: String
        var cells: [Cell]
    }

    var columns: [Column]
    var rows: [Row]
    /// What it is sorted by, unless the user says something else.
    var standardOrder: Int

    /// Only rows with this somewhere in their texts.
    mutating func filter(_ text: String) {
        guard !text.isEmpty else { return }
        rows.removeAll { row in !row.cells.contains { $0.content.text.localizedCaseInsensitiveContains(text) } }
    }

    /// Names of the rows.
    func order(by column: Int, isReversed: Bool) -> [String] {
        let isAscending = columns[column].isAscending != isReversed
        return rows.sorted { some, other in
            let (a, b) = (some.cells[column].order, other.cells[column].order)
            if a != b {
                // What is not known stands at the end, whichever way it is sorted.
                guard let a, let b else { return a != nil }
                return isAscending ? a < b : a > b
            }
            let (left, right) =
                a == nil ? (some.cells[column].content.text, other.cells[column].content.text) : ("", "")
            guard left != right else { return some.name < other.name }
            return isAscending ? left < right : left > right
        }.map(\.name)
    }

    /// The same for scripts, with numbers in place of pictures.
    var plain: Table {
        let shown = columns.indices.filter { columns[$0].title != "SLOTS" }
        var table = Table(columns: shown.map { Table.Column(title: columns[$0].title, isRightAligned: $0 > 0) })
        let rows = Dictionary(rows.map { ($0.name, $0) }) { first, _ in first }
        table.rows = order(by: standardOrder, isReversed: false).compactMap { rows[$0] }.map { row in
            shown.map { column in
                let cell = row.cells[column]
                if case .bar(let part) = cell.content { return Table.Cell(String(format: "%.1f%%", part * 100)) }
                return Table.Cell(printable(cell.content.text, lineEnd: " "), cell.colour)
            }
        }
        return table
    }

    // MARK: Drawing

    private static let gap = 2

    /// The columns that there is room for, with their widths.
    struct Layout {
        var parts: [(column: Int, width: Int)]
    }

    func layout(width: Int) -> Layout {
        var shown = Array(columns.indices)
        func least() -> Int { shown.reduce(0) { $0 + columns[$1].least } + (shown.count - 1) * Self.gap }
        while least() > width, shown.count > 1 {
            let victim = shown.dropFirst().max { (columns[$0].rank, $0) < (columns[$1].rank, $1) }
            shown.removeAll { $0 == victim }
        }
        var widths = shown.map { columns[$0].least }
        var rest = width - least()
        for (place, column) in shown.enumerated() where rest > 0 && columns[column].most > columns[column].least {
            let more = min(rest, max(0, wish(column) - widths[place]))
            widths[place] += more
            rest -= more
        }
        return Layout(parts: Array(zip(shown, widths)))
    }

    /// A text needs no more than its length, and a picture can use all that it gets.
    private func wish(_ column: Int) -> Int {
        let texts = rows.map { row -> Int in
            switch row.cells[column].content {
            case .text(let text), .id(let text): ScreenText.width(text)
            case .bar, .slots: .max
            }
        }
        return min(columns[column].most, texts.max() ?? .max)
    }

    /// - Parameter sorted: gets an arrow.
    func titles(_ layout: Layout, sorted: Int, isReversed: Bool, terminal: Terminal) -> String {
        let cells = layout.parts.map { column, width -> String in
            let isAscending = columns[column].isAscending != isReversed
            var title = columns[column].title
            if column == sorted {
                // Where the title fills the column, its last letter gives way: the width stays.
                title = ScreenText.width(title) < width ? title : String(title.dropLast())
                title += isAscending ? "▴" : "▾"
            }
            let text = ScreenText.fitted(title, to: width, isRightAligned: columns[column].isRightAligned)
            return terminal.paint(text, column == sorted ? .bold : .grey)
        }
        return cells.joined(separator: String(repeating: " ", count: Self.gap))
    }

    func line(_ row: Row, _ layout: Layout, terminal: Terminal) -> String {
        layout.parts.map { column, width in
            let cell = row.cells[column]
            let text: String =
                switch cell.content {
                case .text(let text):
                    ScreenText.fitted(
                        printable(text, lineEnd: " "), to: width, isRightAligned: columns[column].isRightAligned)
                case .id(let id): ScreenText.fitted(id.count <= width ? id : "…" + id.suffix(width - 1), to: width)
                case .bar(let part): ScreenText.fitted(Self.bar(part, width: width), to: width)
                case .slots(let busy, let all): ScreenText.fitted(Self.slots(busy, of: all, width: width), to: width)
                }
            return terminal.paint(text, cell.colour)
        }.joined(separator: String(repeating: " ", count: Self.gap))
    }

    /// To an eighth of a character.
    static func bar(_ part: Double, width: Int) -> String {
        let eighths = Int((min(1, max(0, part)) * Double(width * 8)).rounded())
        // Something is never shown as nothing.
        guard eighths > 0 else { return part > 0 ? "▏" : "" }
        let rest = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"][eighths % 8]
        return String(repeating: "█", count: eighths / 8) + rest
    }

    /// A shape for each, as long as there is room.
    static func slots(_ busy: Int, of all: Int, width: Int) -> String {
        guard all <= width else { return bar(Double(busy) / Double(max(1, all)), width: width) }
        return String(repeating: "■", count: min(busy, all)) + String(repeating: "□", count: max(0, all - busy))
    }
}

/// For a narrow column: `12ms`, `1.8s`, `45s`, `5m`.
func brief(_ seconds: Double) -> String {
    if seconds < 0.0995 { return "\(Int((max(0, seconds) * 1000).rounded()))ms" }
    return seconds < 9.95 ? String(format: "%.1fs", seconds) : age(seconds)
}
