import ApusTaskExecution

/// One figure of a group of rows. Nulls do not count.
///
/// `count` without a column counts rows, with one its values. `min` and `max` take columns of any one kind, and tell the cell
/// as it is written; the others take numbers, and times as seconds. Without values `sum` is 0 and the others are null. `var`
/// and `std` divide by n - `ddof` (0 unless said, as numpy does; 1 for a sample) and are null if that is not positive. Sums of
/// integers are exact; other sums are compensated, so that the order of rows hardly shows.
struct Aggregate: Sendable {
    enum Operation: String, CaseIterable, Sendable {
        case count
        case sum
        case mean
        case min
        case max
        case median
        case std
        case variance = "var"
    }

    let place: String
    let operation: Operation
    /// Nil only for `count`.
    let column: String?
    /// Of the result's column.
    let name: String
    let ddof: Int

    init(_ value: JSONValue, at place: String) throws(HandlerError) {
        let fields = try Fields(value, at: place, known: ["op", "column", "as", "ddof"])
        self.place = place
        operation = try fields.required("op", try fields.choice("op", Operation.self))
        column = try fields.string("column")
        guard operation == .count || column != nil else { throw fields.failure("column", "is required") }
        name = try fields.string("as") ?? [operation.rawValue, column].compactMap(\.self).joined(separator: "_")
        ddof = try fields.integer("ddof", in: 0...1) ?? 0
        if fields.value("ddof") != nil, operation != .std, operation != .variance {
            throw fields.failure("ddof", "applies only to \"std\" and \"var\"")
        }
    }

    /// That a column of this kind has the figure.
    func check(_ column: Column) throws(HandlerError) {
        if operation == .count { return }
        try column.checkOrder(place)
        switch column.kind {
        case .integer, .number, .empty: return
        case .text where column.scale?.isSummable == true, .mixed where column.scale != nil: return
        case .text, .boolean: if [.min, .max].contains(operation) { return }
        case .mixed: break
        }
        let kind = column.scale.map { "\($0.reading.family)" } ?? "\(column.kind) values"
        let shown = column.odd.map { ", such as \($0.shown)" } ?? ""
        var cure = ""
        if column.scale?.unit == WrittenTime.short {
            cure = "; if these are hours and minutes, set \"types\": {\"\(column.name)\": \"time\"} in payload.input"
        } else if column.kind == .mixed, let odd = column.odd, case .text = odd.cell {
            cure = "; if that marks a missing value, set \"missing\": [\(odd.cell.shown)] in payload.input"
        }
        throw .invalidPayload(
            """
            \(place): \(operation.rawValue) requires numbers, but column "\(column.name)" contains \
            \(kind)\(shown)\(cure)
            """
        )
    }

    /// Of no cells.
    func figure(of column: Column?) -> Figure {
        switch operation {
        case .count: .count(0)
        case .sum: column?.kind == .number ? .sum(Total()) : .integers(0, Total())
        case .mean: .mean(0, Total())
        case .min: .least(.null, value: .null)
        case .max: .greatest(.null, value: .null)
        case .median: .median([])
        case .std, .variance: .spread(Moments())
        }
    }

    func cell(_ figure: Figure) throws(HandlerError) -> Cell {
        var cell = figure.cell(ddof: ddof)
        if operation == .std, case .number(let variance) = cell { cell = .number(variance.squareRoot()) }
        if case .number(let value) = cell, !value.isFinite {
            throw HandlerError(
                type: "not_finite",
                message: "\(place): the \(operation.rawValue) of \"\(column ?? "")\" overflows a 64-bit float",
                isRetryable: false)
        }
        return cell
    }
}
