/// Holds a large value so that it can be deallocated off the event loop. The value must be moved in from its last
/// reference, or another holder would end up deallocating it.
///
/// `@unchecked`: after `init`, accessed only by the thread that releases the value.
package final class DeferredRelease: @unchecked Sendable {
    private var value: (any Sendable)?

    init(_ value: consuming some Sendable) { self.value = value }

    package func release() { value = nil }
}
