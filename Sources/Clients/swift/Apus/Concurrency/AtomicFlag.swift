import Synchronization

/// A Boolean flag that any thread can read and set.
package final class AtomicFlag: Sendable {
    private let value = Atomic(false)
    var isSet: Bool { value.load(ordering: .relaxed) }

    package init() {}

    package func set() { value.store(true, ordering: .relaxed) }
}
