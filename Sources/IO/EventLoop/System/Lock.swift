import Glibc

/// A value protected by a pthread mutex.
///
/// Unlike the standard library's `Mutex`, it does not spin before it sleeps. `JobQueue` wakes the loop while it holds
/// its lock, so the loop could otherwise spin on the core that the lock's holder needs.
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
