import Synchronization

/// Passes a response from a callback to the test that waits for it.
package final class ResponseBox<Value: Sendable>: Sendable {
    private let lockedValue = Mutex<Value?>(nil)

    package var value: Value? {
        get { lockedValue.withLock { $0 } }
        set { lockedValue.withLock { $0 = newValue } }
    }
}
