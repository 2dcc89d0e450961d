/// Something that can say nothing.
protocol Omissible: Hashable, Sendable {
    init()
}

/// What few of a kind have: it takes 8 bytes in each of them, and more only where it says something.
struct Aside<Value: Omissible>: Hashable, Sendable {
    /// One, or none if it would say nothing: so equal things are equal.
    private var kept: [Value] = []

    /// Nil: it says nothing.
    var value: Value? { kept.first }

    /// Nil: it says nothing.
    func get<Field>(_ field: (Value) -> Field) -> Field? { kept.isEmpty ? nil : field(kept[0]) }

    func get<Field>(_ field: (Value) -> Field?) -> Field? { kept.isEmpty ? nil : field(kept[0]) }

    /// - Parameter isNothing: the field gets the value that it has anyway.
    mutating func set(isNothing: Bool, _ change: (inout Value) -> Void) {
        if kept.isEmpty {
            guard !isNothing else { return }
            kept.append(Value())
        }
        change(&kept[0])
        if isNothing, kept[0] == Value() { kept = [] }
    }
}
