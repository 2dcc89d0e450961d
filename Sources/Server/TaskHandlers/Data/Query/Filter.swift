import ApusTaskExecution

/// A condition on one column that selects rows.
///
/// - `==` and `!=` compare any two values, including null. 1 equals 1.0, and strings are compared as written.
/// - `<`, `<=`, `>` and `>=` compare numbers with numbers, and strings by the column's `Collation` or else by their
///   Unicode scalars.
/// - `contains` searches for a substring.
/// - `in` takes an array of values.
///
/// Null matches only `== null`, `!=`, and an `in` that lists it. An operand of a different kind than the column is an
/// error, except in a mixed column, where such cells are simply unequal.
struct Filter: Sendable {
    enum Operation: String, CaseIterable, Sendable {
        case equal = "=="
        case notEqual = "!="
        case less = "<"
        case lessOrEqual = "<="
        case greater = ">"
        case greaterOrEqual = ">="
        case contains
        case isIn = "in"
    }

    let location: String
    let column: String
    let operation: Operation
    /// The values that cells are compared with. `in` can have several values, and every other operation has exactly
    /// one.
    private(set) var values: [Cell]
    /// The rule for comparing string cells as numbers, dates or times. If nil, cells are compared without parsing.
    private var collation: Collation?

    init(_ value: OrderedJSON, at location: String) throws(HandlerError) {
        // `null` is a valid operand here, although `Fields` treats it as absent.
        let fields = try Fields(value, at: location, known: ["column", "op", "value"])
        self.location = location
        column = try fields.requireValue("column", try fields.string("column"))
        operation = try fields.requireValue("op", try fields.enumValue("op", Operation.self))
        guard case .object(let members) = value, members.contains(where: { $0.name == "value" }) else {
            throw fields.fieldError("value", "is required")
        }
        switch (operation, fields.value("value") ?? .null) {
        case (.isIn, .array(let elements)):
            var cells: [Cell] = []
            for (index, element) in elements.enumerated() {
                guard let cell = Cell(element) else {
                    throw fields.fieldError("value[\(index)]", "is \(element.kind), expected a single value")
                }
                cells.append(cell)
            }
            values = cells
        case (.isIn, let other): throw fields.fieldError("value", "is \(other.kind), expected an array for \"in\"")
        case (_, let other):
            guard let cell = Cell(other) else {
                throw fields.fieldError("value", "is \(other.kind), expected a single value")
            }
            values = [cell]
        }
        try validateOperandType(in: fields)
    }

    private func validateOperandType(in fields: Fields) throws(HandlerError) {
        switch operation {
        case .equal, .notEqual, .isIn: return
        case .contains:
            if case .text = values[0] { return }
            throw fields.fieldError("value", "is \(values[0].json.kind), expected a string for \"contains\"")
        case .less, .lessOrEqual, .greater, .greaterOrEqual:
            if values[0].double != nil { return }
            if case .text = values[0] { return }
            throw fields.fieldError("value", "is \(values[0].json.kind), expected a number or a string")
        }
    }

    var isOrdered: Bool { [.less, .lessOrEqual, .greater, .greaterOrEqual].contains(operation) }

    /// Returns this filter with its operand converted for `column`. Throws if the operand cannot be compared with the
    /// column's values.
    func withOperandConverted(for column: Column) throws(HandlerError) -> Filter {
        if isOrdered {
            try column.requireUnambiguousOrder(errorLocation: location)
            if let collation = column.collation {
                guard let value = collation.comparableValue(ofFilterOperand: values[0]) else {
                    throw typeMismatchError(for: column, contentDescription: "\(collation.format.family)")
                }
                var filter = self
                (filter.values, filter.collation) = ([value], collation)
                return filter
            }
        }
        for value in values where !value.isNull {
            let fits =
                switch (column.kind, value) {
                case (.mixed, _), (.empty, _), (.text, .text), (.boolean, .boolean): true
                case (.integer, _), (.number, _): value.double != nil
                default: false
                }
            guard fits else { throw typeMismatchError(for: column, contentDescription: "\(column.kind) values") }
        }
        return self
    }

    private func typeMismatchError(for column: Column, contentDescription kind: String) -> HandlerError {
        let shown = column.outlier.map { ", such as \($0.displayText)" } ?? ""
        return .invalidPayload(
            "\(location).value is \(values[0].displayText), but column \"\(column.name)\" contains \(kind)\(shown)")
    }

    func matches(_ cell: Cell) -> Bool {
        let cell = collation?.comparableValue(of: cell) ?? cell
        func cellAndOperandSatisfy(_ compare: (Cell, Cell) -> Bool) -> Bool {
            cell.isComparable(to: values[0]) && compare(cell, values[0])
        }
        switch operation {
        case .equal: return cell == values[0]
        case .notEqual: return cell != values[0]
        case .less: return cellAndOperandSatisfy { Cell.precedes($0, $1) }
        case .lessOrEqual: return cellAndOperandSatisfy { !Cell.precedes($1, $0) }
        case .greater: return cellAndOperandSatisfy { Cell.precedes($1, $0) }
        case .greaterOrEqual: return cellAndOperandSatisfy { !Cell.precedes($0, $1) }
        case .contains:
            guard case .text(let text) = cell, case .text(let part) = values[0] else { return false }
            return part.isEmpty || text.contains(part)
        case .isIn: return values.contains(cell)
        }
    }
}
