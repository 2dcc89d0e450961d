/// Holds a large value so that it can be deallocated off the event loop. The caller must pass in the last reference to
/// the value. Otherwise, the value is deallocated wherever the other reference is released.
///
/// `@unchecked`: after `init`, accessed only by the thread that releases the value.
package final class DeferredRelease: @unchecked Sendable {
    private var value: (any Sendable)?

    init(_ value: consuming some Sendable) { self.value = value }

    package func release() { value = nil }
}
