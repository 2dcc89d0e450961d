import ApusPrimitives
import Glibc

/// Counts the ledger tasks that the current thread visits, as reported by `IterationCounter`.
enum StepMeter {
    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "Cannot create a thread-specific key.")
        return key
    }()

    private static let isInstalled: Bool = {
        _ = key
        IterationCounter.listener = { count in StepMeter.setStepCount(StepMeter.count + count) }
        return true
    }()

    static func install() { _ = isInstalled }

    private static var count: Int { Int(bitPattern: pthread_getspecific(key)) }
    private static func setStepCount(_ count: Int) { pthread_setspecific(key, UnsafeRawPointer(bitPattern: count)) }

    /// Runs `body` without counting its visits, so that a checker's work is not charged to a node.
    static func withoutCounting<Value>(_ body: () -> Value) -> Value {
        let before = count
        defer { setStepCount(before) }
        return body()
    }

    /// Returns the count since the previous call, and resets the count.
    static func takeStepCount() -> Int {
        defer { setStepCount(0) }
        return count
    }
}
