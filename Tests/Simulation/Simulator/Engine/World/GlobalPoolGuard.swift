import Glibc

/// Traps when a Swift task escapes from a simulation to the global thread pool, where scheduling is not deterministic.
///
/// The runtime calls a hook, if one is installed, for every job that it is about to enqueue on the global pool. The
/// hook forwards jobs from threads that are not running a simulation. The hook's name and type come from
/// `swift/Runtime/Concurrency.h`.
///
/// Some calls bypass the hook, such as `Task.sleep` in Swift 6.3. `Timeline.assertOnSimulationThread` detects such a
/// job when it returns from another thread, if the world still exists. A test also searches the sources for such calls.
enum GlobalPoolGuard {
    private typealias Original = @convention(thin) (UnownedJob) -> Void
    private typealias Hook = @convention(thin) (UnownedJob, Original) -> Void
    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "Cannot create a thread-specific key.")
        return key
    }()

    /// Whether the hook on the global thread pool is installed. The first access installs the hook, and yields false if
    /// the Swift runtime does not support it.
    static let isInstalled: Bool = {
        _ = key
        guard let hook = dlsym(dlopen(nil, RTLD_LAZY), "swift_task_enqueueGlobal_hook") else { return false }
        hook.assumingMemoryBound(to: Hook?.self).pointee = { job, original in
            GlobalPoolGuard.assertNotSimulating()
            original(job)
        }
        return true
    }()

    static func install() { _ = isInstalled }

    /// Marks the current thread as running a simulation until the matching `leaveSimulation`.
    static func enterSimulation() { pthread_setspecific(key, UnsafeRawPointer(bitPattern: depth + 1)) }
    static func leaveSimulation() { pthread_setspecific(key, UnsafeRawPointer(bitPattern: depth - 1)) }

    private static var depth: UInt { UInt(bitPattern: pthread_getspecific(key)) }

    private static func assertNotSimulating() {
        precondition(
            pthread_getspecific(key) == nil,
            "A simulated task escaped to the global pool, because it was started without an executor.")
    }
}
