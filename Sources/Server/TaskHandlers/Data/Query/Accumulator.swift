/// The running state of an aggregate function. Uses constant memory, except for the median, which keeps all values.
enum Accumulator: Sendable {
    case count(Int)
    /// The sum of an integer column: the exact sum, which becomes nil after a 128-bit overflow, and a floating-point
    /// sum that is used in that case.
    case integers(Int128?, CompensatedSum)
    case sum(CompensatedSum)
    case mean(Int, CompensatedSum)
    /// The state of `min`: the smallest cell so far as it appears in the input, and the parsed value by which that cell
    /// is compared.
    case least(Cell, value: Cell)
    case greatest(Cell, value: Cell)
    case median([Double])
    case variance(Moments)

    /// Adds one value to the aggregate.
    ///
    /// - Parameters:
    ///   - cell: The non-null value to aggregate or compare.
    ///   - originalCell: The cell as it appears in the input, which `min` and `max` return. Nil means the same as
    ///     `cell`.
    mutating func add(_ cell: Cell, originalCell: Cell? = nil) {
        switch self {
        case .count(let count): self = .count(count + 1)
        case .integers(let exact, var total):
            total.add(cell.double ?? 0)
            self = .integers(exact.flatMap { Self.exactSum(of: $0, and: cell) }, total)
        case .sum(var total):
            total.add(cell.double ?? 0)
            self = .sum(total)
        case .mean(let count, var total):
            total.add(cell.double ?? 0)
            self = .mean(count + 1, total)
        case .least(_, let least): if Cell.precedes(cell, least) { self = .least(originalCell ?? cell, value: cell) }
        case .greatest(_, let greatest):
            if greatest.isNull || Cell.precedes(greatest, cell) { self = .greatest(originalCell ?? cell, value: cell) }
        case .median(var values):
            // Temporarily overwrite `self`, so that `values` is the only reference to the array. Otherwise, appending
            // would copy the whole array.
            self = .count(0)
            values.append(cell.double ?? 0)
            self = .median(values)
        case .variance(var moments):
            moments.add(cell.double ?? 0)
            self = .variance(moments)
        }
    }

    private static func exactSum(of sum: Int128, and cell: Cell) -> Int128? {
        let value: Int128? =
            switch cell {
            case .integer(let value): Int128(value)
            case .numeral(let text): Int128(text)
            default: nil
            }
        guard let value else { return nil }
        let (result, isOverflow) = sum.addingReportingOverflow(value)
        return isOverflow ? nil : result
    }

    /// Returns the aggregate's final value. For a variance of n values, the divisor is n - `deltaDegreesOfFreedom`.
    func resultCell(deltaDegreesOfFreedom: Int) -> Cell {
        switch self {
        case .count(let count): .integer(Int64(count))
        case .integers(let exact?, _): Int64(exactly: exact).map { .integer($0) } ?? .numeral(String(exact))
        case .integers(nil, let total), .sum(let total): .number(total.value)
        case .mean(let count, let total): count == 0 ? .null : .number(total.value / Double(count))
        case .least(let cell, _), .greatest(let cell, _): cell
        case .median(let values): Statistics.median(values).map { .number($0) } ?? .null
        case .variance(let moments):
            moments.variance(deltaDegreesOfFreedom: deltaDegreesOfFreedom).map { .number($0) } ?? .null
        }
    }
}

/// A floating-point sum that accumulates its rounding errors separately (Neumaier, 1974).
struct CompensatedSum: Sendable {
    private(set) var sum = 0.0
    private(set) var compensation = 0.0

    mutating func add(_ value: Double) {
        let next = sum + value
        compensation += sum.magnitude >= value.magnitude ? (sum - next) + value : (value - next) + sum
        sum = next
    }

    /// The compensated sum. After an overflow the compensation is NaN, so the infinite sum is returned alone.
    var value: Double { sum.isFinite ? sum + compensation : sum }
}

/// Accumulates the sums from which the variance is computed. The rounding errors of the squares are kept, so that the
/// final subtraction stays accurate.
struct Moments: Sendable {
    private var count = 0
    /// The first value added. It is subtracted from every value to limit the loss of floating-point precision.
    private var origin = 0.0
    private var first = CompensatedSum()
    private var second = CompensatedSum()

    mutating func add(_ value: Double) {
        if count == 0 { origin = value }
        count += 1
        let distance = value - origin
        first.add(distance)
        addSquare(of: distance)
    }

    private mutating func addSquare(of value: Double) {
        let square = value * value
        second.add(square)
        let rounded = (-square).addingProduct(value, value)
        if rounded.isFinite { second.add(rounded) }
    }

    /// Returns the variance of the n values, using the divisor n - `deltaDegreesOfFreedom`. Returns nil if that divisor
    /// is not positive.
    func variance(deltaDegreesOfFreedom: Int) -> Double? {
        guard count > deltaDegreesOfFreedom else { return nil }
        let count = Double(count)
        // Compute `n * (sum of squares) - (sum)^2`, where `first` is the sum and `second` is the sum of squares. To
        // preserve precision, each product is represented by two doubles: the rounded product and its rounding error.
        let (a, b) = (count * second.sum, first.sum * first.sum)
        var difference = CompensatedSum()
        for part in [
            a, -b, (-a).addingProduct(count, second.sum), -(-b).addingProduct(first.sum, first.sum),
            count * second.compensation,
            -2 * first.sum * first.compensation,
        ] { difference.add(part) }
        guard difference.value.isFinite else { return .infinity }
        return max(0, difference.value) / count / (count - Double(deltaDegreesOfFreedom))
    }
}
