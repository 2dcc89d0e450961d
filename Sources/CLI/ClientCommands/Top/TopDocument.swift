/// The output of `top --json`: the rows of a table with unrounded numbers, in the order of `top --once`.
struct TopDocument: Encodable {
    enum Value: Encodable, Equatable {
        case text(String)
        case number(Double)
        case flag(Bool)
        case null

        init(_ number: Double?) { self = number.map { .number($0) } ?? .null }

        func encode(to encoder: any Encoder) throws {
            var container = encoder.singleValueContainer()
            switch self {
            case .text(let text): try container.encode(text)
            case .number(let number): try container.encode(number)
            case .flag(let flag): try container.encode(flag)
            case .null: try container.encodeNil()
            }
        }
    }

    var by: String
    var rows: [[String: Value]]

    init(_ history: TopHistory, by grouping: TopGrouping) {
        let table = TopTable(history, by: grouping)
        let cells = Dictionary(table.rows.map { ($0.name, $0.cells) }) { first, _ in first }
        by = grouping.rawValue
        rows = table.sortedRowNames(byColumn: table.defaultSortColumn, isReversed: false).map { name in
            var row: [String: Value] = ["name": .text(name)]
            for (column, cell) in zip(table.columns, cells[name] ?? []) {
                if let key = column.key { row[key] = Value(cell.sortValue) }
            }
            return row.merging(Self.detailFields(ofRow: name, by: grouping, in: history.last)) { $1 }
        }
    }

    /// Returns the extra JSON fields of a row: values that the table shows only as text, or combined with another value
    /// in one column.
    private static func detailFields(ofRow name: String, by grouping: TopGrouping, in sample: TopSample?) -> [String:
        Value]
    {
        switch grouping {
        case .type:
            return [:]
        case .queue:
            guard let queue = sample?.queues.first(where: { $0.name == name }) else { return [:] }
            return ["paused": .flag(queue.settings.isPaused), "longest_wait_seconds": Value(queue.oldestAgeSeconds)]
        case .node:
            guard let member = sample?.cluster.members.first(where: { $0.name == name }) else { return [:] }
            return [
                "state": .text(member.state), "draining": .flag(member.load.isDraining),
                "slots": .number(Double(member.slots)),
            ]
        }
    }
}
