import Synchronization

/// Holds a large value so that it can be deallocated off the event loop. The caller must pass in the last reference to
/// the value. Otherwise, the value is deallocated wherever the other reference is released.
package final class DeferredRelease: Sendable {
    private let value: Mutex<(any Sendable)?>

    init(_ value: consuming some Sendable) { self.value = Mutex(value) }

    package func release() { value.withLock { $0 = nil } }
}
