public import ApusPrimitives

/// The executor and clock of a node's actors.
///
/// In production, this is the libuv loop (`EventLoop`). In simulation, it is a seeded executor with a virtual clock.
/// Actors depend only on this protocol.
///
/// A method that must be called on the loop takes a closure that is not `Sendable`, because the closure never leaves
/// the loop. Such a closure inherits the isolation of the actor that creates it, and can use that actor's state.
public protocol Scheduler: AnyObject, Sendable {
    /// The executor that the node's actors return from `unownedExecutor`.
    var serialExecutor: UnownedSerialExecutor { get }

    /// The executor for `Task(executorPreference:)`. A task that awaits actors on the loop should use this executor,
    /// because every resumption otherwise hops through the global thread pool.
    var taskExecutor: any TaskExecutor { get }

    /// The time on the monotonic clock. Thread-safe.
    var now: Instant { get }

    /// The time on a clock that keeps running while the machine is suspended (CLOCK_BOOTTIME), or `now` if the
    /// scheduler has no such clock. Do not compare it with `now`. Thread-safe.
    var boottime: Instant { get }

    /// The wall-clock time, in microseconds since 1970. Thread-safe.
    var microsecondsSince1970: UInt64 { get }

    /// The share of the recent time in which the loop was working or waiting for a CPU, from 0 to 1. Must be read on the
    /// loop.
    var load: Double { get }

    /// Whether the caller is running on the loop. Thread-safe.
    var isCurrent: Bool { get }

    /// Runs `job` on the loop, after all previously submitted jobs. Thread-safe. Many jobs can share one wakeup.
    func execute(_ job: @escaping @Sendable () -> Void)

    /// Runs `job` in the given phase at the end of this turn (see `TurnEnd`). Must be called on the loop.
    func execute(in phase: TurnPhase, _ job: @escaping () -> Void)

    /// Runs `action` after `delay`. Must be called on the loop.
    func schedule(after delay: Duration, _ action: @escaping () -> Void) -> any ScheduledAction
}

extension Scheduler {
    public var boottime: Instant { now }
    public var load: Double { 0 }

    /// The wall-clock time, for display.
    public var timestamp: Timestamp { Timestamp(milliseconds: Int64(microsecondsSince1970 / 1000)) }

    /// Traps unless the caller is on the loop, also in a release build.
    @inlinable public func assertOnLoop() {
        precondition(isCurrent, "Must be called on the event loop: use `execute`.")
    }

    /// Like `execute(_:)`, for a caller that is on the loop.
    public func executeLater(_ job: @escaping () -> Void) { execute(bind(job)) }
}

/// A handle to a scheduled action that has not run yet.
public protocol ScheduledAction: AnyObject, Sendable {
    /// Prevents the action from running. Must be called on the loop. Has no effect if the action has run or is already
    /// cancelled.
    func cancel()
}
