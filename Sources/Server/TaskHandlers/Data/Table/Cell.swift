/// One value in a table.
///
/// Equality is by value: 1 equals 1.0, and canonically equivalent Unicode strings are equal.
enum Cell: Sendable {
    case null
    case boolean(Bool)
    case integer(Int64)
    /// A finite floating-point number.
    case number(Double)
    /// A number kept as written because it would not round-trip through `Double`, such as `1.10` or a number with too
    /// many digits.
    case numeral(String)
    case text(String)

    /// Creates a cell from a JSON scalar. Returns nil for an array or an object.
    init?(_ value: OrderedJSON) {
        switch value {
        case .null: self = .null
        case .boolean(let value): self = .boolean(value)
        case .integer(let value): self = .integer(value)
        case .number(let value): self = .number(value)
        case .numeral(let text): self = .numeral(text)
        case .string(let value): self = .text(value)
        case .array, .object: return nil
        }
    }

    /// Parses a number in JSON syntax. Returns nil if the bytes are not a valid JSON number, or the number overflows a
    /// double.
    init?(number bytes: ArraySlice<UInt8>) {
        guard let form = Numeral.form(of: bytes),
            let value = OrderedJSON.number(preservingText: String(decoding: bytes, as: UTF8.self), form: form)
        else { return nil }
        self.init(value)
    }

    var json: OrderedJSON {
        switch self {
        case .null: .null
        case .boolean(let value): .boolean(value)
        case .integer(let value): .integer(value)
        case .number(let value): .number(value)
        case .numeral(let text): .numeral(text)
        case .text(let value): .string(value)
        }
    }

    var isNull: Bool { if case .null = self { true } else { false } }

    var double: Double? {
        switch self {
        case .integer(let value): Double(value)
        case .number(let value): value
        case .numeral(let text): Double(text)
        case .null, .boolean, .text: nil
        }
    }

    /// The value as it is written in the input, without JSON's quotes. Empty for null.
    var spelling: String {
        switch self {
        case .null: ""
        case .text(let text), .numeral(let text): text
        case .boolean(let value): String(value)
        case .integer(let value): String(value)
        case .number(let value): String(value)
        }
    }

    /// The value as JSON, shortened to 40 characters for messages.
    var displayText: String {
        let text = String(decoding: json.bytes, as: UTF8.self)
        return text.count > 40 ? text.prefix(40) + "..." : text
    }

    /// The sort rank of the cell's kind. Only non-null cells of the same rank are comparable, and all numeric kinds
    /// share a rank.
    private var rank: Int {
        switch self {
        case .null: 3
        case .boolean: 0
        case .integer, .number, .numeral: 1
        case .text: 2
        }
    }

    func isComparable(to other: Cell) -> Bool { !isNull && rank == other.rank }

    /// Returns whether `a` sorts before `b`. The order is: false, true, numbers, strings (by their normalized Unicode
    /// scalars), null.
    static func precedes(_ a: Cell, _ b: Cell) -> Bool {
        switch (a, b) {
        case (.integer(let a), .integer(let b)): a < b
        case (.number(let a), .number(let b)): a < b
        case (.boolean(let a), .boolean(let b)): !a && b
        case (.text(let a), .text(let b)): a < b
        default: a.rank == 1 && b.rank == 1 ? compareNumbers(a, b) < 0 : a.rank < b.rank
        }
    }

    /// Compares two numeric cells exactly, and returns -1, 0 or 1.
    private static func compareNumbers(_ a: Cell, _ b: Cell) -> Int {
        guard let first = a.double, let second = b.double else { return 0 }
        if first != second { return first < second ? -1 : 1 }
        // Different numbers can round to the same double, so compare their digits.
        return Numeral.threeWayCompare(
            String(decoding: a.json.bytes, as: UTF8.self), String(decoding: b.json.bytes, as: UTF8.self))
    }
}

extension Cell: Hashable {
    static func == (_ a: Cell, _ b: Cell) -> Bool {
        switch (a, b) {
        case (.null, .null): true
        case (.integer(let a), .integer(let b)): a == b
        case (.number(let a), .number(let b)): a == b
        case (.boolean(let a), .boolean(let b)): a == b
        case (.text(let a), .text(let b)): a == b
        default: a.rank == 1 && b.rank == 1 && compareNumbers(a, b) == 0
        }
    }

    func hash(into hasher: inout Hasher) {
        switch self {
        case .null: break
        case .boolean(let value): hasher.combine(value)
        case .text(let value): hasher.combine(value)
        // Equal numbers convert to the same double, whatever their representation.
        case .integer, .number, .numeral: hasher.combine(double)
        }
    }
}
