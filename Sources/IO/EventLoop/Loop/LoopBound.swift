/// Lets a `Sendable` type or closure hold a value that belongs to one event loop. Every access traps unless the caller
/// is on that loop.
///
/// Mutable state belongs to an actor where possible. Use this wrapper for state that several actors on one loop call
/// synchronously, and for a completion that waits while another thread works. Never pass `value` to another thread.
///
/// `@unchecked`: the compiler cannot see that `assertOnLoop` serializes all accesses.
public final class LoopBound<Value>: @unchecked Sendable {
    @usableFromInline let scheduler: any Scheduler
    @usableFromInline var storage: Value

    /// Binds a value that the loop already uses. Must be called on the loop.
    @inlinable public init(_ value: Value, on scheduler: any Scheduler) {
        scheduler.assertOnLoop()
        self.scheduler = scheduler
        storage = value
    }

    /// Transfers a value to the loop, from any thread. The compiler verifies that the caller keeps no reference to it.
    @inlinable public init(sending value: sending Value, to scheduler: any Scheduler) {
        self.scheduler = scheduler
        storage = value
    }

    @available(*, noasync, message: "async code may resume on another thread")
    @inlinable public var value: Value {
        _read {
            scheduler.assertOnLoop()
            yield storage
        }
        _modify {
            scheduler.assertOnLoop()
            yield &storage
        }
    }

    /// Calls `job` with the value on the loop, after all previously submitted jobs. Thread-safe.
    @inlinable public func execute(_ job: @escaping @Sendable (Value) -> Void) {
        scheduler.execute { job(self.value) }
    }

    /// Like `execute(_:)`, but waits for the job and returns its result.
    public func run<Output: Sendable>(_ job: @escaping @Sendable (Value) -> Output) async -> Output {
        await withCheckedContinuation { continuation in execute { continuation.resume(returning: job($0)) } }
    }
}

extension Scheduler {
    /// Makes a closure `Sendable` by binding it to the loop. Both this method and the result must be called on the loop.
    public func bind(_ body: @escaping () -> Void) -> @Sendable () -> Void {
        let body = LoopBound(body, on: self)
        return { body.value() }
    }

    /// Like `bind(_:)`, for a closure with one argument.
    @inlinable public func bind<Argument>(_ body: @escaping (Argument) -> Void) -> @Sendable (Argument) -> Void {
        let body = LoopBound(body, on: self)
        return { body.value($0) }
    }
}
