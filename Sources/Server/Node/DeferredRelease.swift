/// Something large that is to be freed beside the loop, since that takes long. Another holder of a reference would free
/// it instead, so it is moved here from its last place.
///
/// `@unchecked`: after `init` only touched by the one who frees it.
package final class DeferredRelease: @unchecked Sendable {
    private var value: (any Sendable)?

    init(_ value: consuming some Sendable) { self.value = value }

    package func release() { value = nil }
}
