/// A value that `Boxed` can hold. `init()` creates the default value, which takes no storage.
protocol Boxable: Hashable, Sendable {
    init()
    /// Whether the value equals `init()`.
    var isDefault: Bool { get }
}

extension Boxable {
    var isDefault: Bool { self == Self() }
}

/// Out-of-line storage for rarely set fields. The box takes 8 bytes, and allocates memory only for a non-default value.
struct Boxed<Value: Boxable>: Hashable, Sendable {
    /// The stored value as a one-element array. Empty for the default value, so that equal values have equal storage.
    private var storage: [Value] = []

    /// The stored value, or nil if the value is the default.
    var value: Value? { storage.first }

    var isEmpty: Bool { storage.isEmpty }

    /// Returns a field of the stored value, or nil if the value is the default.
    @inline(__always)
    func readField<Field>(_ field: (Value) -> Field) -> Field? { storage.isEmpty ? nil : field(storage[0]) }

    @inline(__always)
    func readField<Field>(_ field: (Value) -> Field?) -> Field? { storage.isEmpty ? nil : field(storage[0]) }

    /// Mutates the value, and frees the storage if the value becomes the default.
    ///
    /// - Parameter isSettingDefault: Whether `change` sets a field to its default value. If true and the box is empty,
    ///   `change` is skipped to avoid an allocation.
    mutating func updateValue(isSettingDefault: Bool, _ change: (inout Value) -> Void) {
        if storage.isEmpty {
            guard !isSettingDefault else { return }
            storage.append(Value())
        }
        change(&storage[0])
        if isSettingDefault, storage[0].isDefault { storage = [] }
    }
}
