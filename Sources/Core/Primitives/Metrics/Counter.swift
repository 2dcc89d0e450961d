import Synchronization

/// A lock-free counter that any thread can increment.
public final class Counter: Sendable {
    private let value = Atomic<UInt64>(0)

    public init() {}

    public var total: UInt64 { value.load(ordering: .relaxed) }

    public func add(_ count: Int = 1) { value.wrappingAdd(UInt64(clamping: count), ordering: .relaxed) }
}
