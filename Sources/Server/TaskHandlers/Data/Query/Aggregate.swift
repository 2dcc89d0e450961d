import ApusTaskExecution

/// An aggregate function over a group of rows. Nulls are ignored.
///
/// `count` counts rows or, if it has a column, that column's values. `min` and `max` accept any column of a single
/// kind, and return the cell as written. The other operations accept numbers, and treat times as seconds. Without
/// values, `sum` is 0 and the others are null.
///
/// `var` and `std` divide by n - `ddof`, and are null if that is not positive. `ddof` defaults to 0, as in NumPy; use 1
/// for a sample. Integer sums are exact. Other sums are compensated, so that the order of rows has almost no effect.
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

    let location: String
    let operation: Operation
    /// The name of the input column. Nil for a `count` that counts rows.
    let column: String?
    /// The name of the output column.
    let name: String
    let ddof: Int

    init(_ value: OrderedJSON, at location: String) throws(HandlerError) {
        let fields = try Fields(value, at: location, known: ["op", "column", "as", "ddof"])
        self.location = location
        operation = try fields.requireValue("op", try fields.enumValue("op", Operation.self))
        column = try fields.string("column")
        guard operation == .count || column != nil else { throw fields.fieldError("column", "is required") }
        name = try fields.string("as") ?? [operation.rawValue, column].compactMap(\.self).joined(separator: "_")
        ddof = try fields.integer("ddof", in: 0...1) ?? 0
        if fields.value("ddof") != nil, operation != .std, operation != .variance {
            throw fields.fieldError("ddof", "applies only to \"std\" and \"var\"")
        }
    }

    /// Throws unless this aggregate can be computed for the values of `column`.
    func validateColumn(_ column: Column) throws(HandlerError) {
        if operation == .count { return }
        try column.requireUnambiguousOrder(errorLocation: location)
        switch column.kind {
        case .integer, .number, .empty: return
        case .text where column.collation?.isSummable == true, .mixed where column.collation != nil: return
        case .text, .boolean: if [.min, .max].contains(operation) { return }
        case .mixed: break
        }
        let kind = column.collation.map { "\($0.format.family)" } ?? "\(column.kind) values"
        let shown = column.outlier.map { ", such as \($0.displayText)" } ?? ""
        var hint = ""
        if column.collation?.unit == ParsedTime.twoPartUnit {
            hint = "; if these are hours and minutes, set \"types\": {\"\(column.name)\": \"time\"} in payload.input"
        } else if column.kind == .mixed, let outlier = column.outlier, case .text = outlier.cell {
            hint = "; if that marks a missing value, set \"missing\": [\(outlier.cell.displayText)] in payload.input"
        }
        throw .invalidPayload(
            """
            \(location): \(operation.rawValue) requires numbers, but column "\(column.name)" contains \
            \(kind)\(shown)\(hint)
            """
        )
    }

    /// Returns an empty accumulator for this aggregate.
    func makeAccumulator(for column: Column?) -> Accumulator {
        switch operation {
        case .count: .count(0)
        case .sum: column?.kind == .number ? .sum(CompensatedSum()) : .integers(0, CompensatedSum())
        case .mean: .mean(0, CompensatedSum())
        case .min: .least(.null, value: .null)
        case .max: .greatest(.null, value: .null)
        case .median: .median([])
        case .std, .variance: .variance(Moments())
        }
    }

    func resultCell(of accumulator: Accumulator) throws(HandlerError) -> Cell {
        var cell = accumulator.resultCell(deltaDegreesOfFreedom: ddof)
        if operation == .std, case .number(let variance) = cell { cell = .number(variance.squareRoot()) }
        if case .number(let value) = cell, !value.isFinite {
            throw HandlerError(
                type: "not_finite",
                message: "\(location): the \(operation.rawValue) of \"\(column ?? "")\" overflows a 64-bit float",
                isRetryable: false)
        }
        return cell
    }
}
