import Glibc

/// A value protected by a pthread mutex.
///
/// The standard library's `Mutex` lets the kernel hand over a contended lock. ThreadSanitizer does not see that
/// handover and reports false races, which would hide real ones in this module.
///
/// `@unchecked`: `value` is accessed only under the mutex.
final class Lock<Value>: @unchecked Sendable {
    private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
    private var value: Value

    init(_ value: Value) {
        self.value = value
        pthread_mutex_init(mutex, nil)
    }

    deinit {
        pthread_mutex_destroy(mutex)
        mutex.deallocate()
    }

    func withLock<Result>(_ body: (inout Value) -> Result) -> Result {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        return body(&value)
    }
}
