import ApusPrimitives
import Glibc

/// Counts the ledger tasks that the current thread visits, as reported by `IterationCounter`.
enum SliceMeter {
    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "Cannot create a thread-specific key.")
        return key
    }()

    private static let isInstalled: Bool = {
        _ = key
        IterationCounter.installListener { count in SliceMeter.setVisitedTaskCount(SliceMeter.count + count) }
        return true
    }()

    static func install() { _ = isInstalled }

    private static var count: Int { Int(bitPattern: pthread_getspecific(key)) }
    private static func setVisitedTaskCount(_ count: Int) {
        pthread_setspecific(key, UnsafeRawPointer(bitPattern: count))
    }

    /// Runs `body` without counting the tasks that it visits, so that a checker's work is not charged to a node.
    static func withoutCounting<Value>(_ body: () -> Value) -> Value {
        let before = count
        defer { setVisitedTaskCount(before) }
        return body()
    }

    /// Returns the number of tasks that this thread has visited since the previous call, and resets the count.
    static func takeVisitedTaskCount() -> Int {
        defer { setVisitedTaskCount(0) }
        return count
    }
}
