import ApusPrimitives
import Glibc

/// Counts what this thread goes through in ledgers: see `Footsteps`.
enum StepMeter {
    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "The system refused a thread-specific key.")
        return key
    }()

    private static let isInstalled: Bool = {
        _ = key
        IterationCounter.listener = { count in StepMeter.setCount(StepMeter.count + count) }
        return true
    }()

    static func install() { _ = isInstalled }

    private static var count: Int { Int(bitPattern: pthread_getspecific(key)) }
    private static func setCount(_ count: Int) { pthread_setspecific(key, UnsafeRawPointer(bitPattern: count)) }

    /// What a checker goes through is no work of the node at whose answer it looks.
    static func withoutCounting<Value>(_ body: () -> Value) -> Value {
        let before = count
        defer { setCount(before) }
        return body()
    }

    /// Since it was last taken.
    static func takeCount() -> Int {
        defer { setCount(0) }
        return count
    }
}
