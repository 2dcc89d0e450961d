/// Something that can say nothing.
protocol Boxable: Hashable, Sendable {
    init()
}

/// What few of a kind have: it takes 8 bytes in each of them, and more only where it says something.
struct Boxed<Value: Boxable>: Hashable, Sendable {
    /// One, or none if it would say nothing: so equal things are equal.
    private var storage: [Value] = []

    /// Nil: it says nothing.
    var value: Value? { storage.first }

    /// Nil: it says nothing.
    func get<Field>(_ field: (Value) -> Field) -> Field? { storage.isEmpty ? nil : field(storage[0]) }

    func get<Field>(_ field: (Value) -> Field?) -> Field? { storage.isEmpty ? nil : field(storage[0]) }

    /// - Parameter isNothing: the field gets the value that it has anyway.
    mutating func set(isDefault: Bool, _ change: (inout Value) -> Void) {
        if storage.isEmpty {
            guard !isDefault else { return }
            storage.append(Value())
        }
        change(&storage[0])
        if isDefault, storage[0] == Value() { storage = [] }
    }
}
