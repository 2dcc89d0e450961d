public import ApusPrimitives

/// The reason why a task is not running, as far as its owner knows.
public enum WaitCause: Hashable, Sendable {
    /// The task has finished.
    case ended
    /// An executor is running the task.
    case running
    /// The task is leased to an executor that has not started it yet.
    case granted
    /// The task's start time has not been reached.
    case notDue
    /// The task is in backoff before its next attempt.
    case retryBackoff
    /// The task waits for other tasks.
    case dependencies
    /// The task is behind this many tasks with the same ordering key.
    case order(behind: Int)
    /// The task must not start before `until`, because a former owner or executor may still start it up to that time.
    /// Nil if the time is unknown.
    case fence(until: Instant?)
    /// The task's queue is paused.
    case queuePaused
    /// The task's queue has a rate or concurrency limit, and the task's owner has used up its share (credit) of that
    /// limit.
    case queueLimited(CreditShortage)
    /// The task's fairness key has reached the rate limit or the concurrency limit that its queue sets per key.
    case keyLimited(isRateLimit: Bool)
    /// The circuit breaker of the task's type is open or half-open.
    case breakerOpen(BreakerState)
    /// The task's type has reached its concurrency limit on this owner.
    case typeLimited
    /// The owner is draining, or has no permit to start tasks.
    case ownerPaused
    /// The task is suspected of crashing nodes, and waits for a node on which nothing else runs.
    case awaitingIsolation
    /// This many ready tasks of the same owner will start before this task. If `isMore` is true, the count is a lower
    /// bound.
    case behind(Int, isMore: Bool)
    /// The task starts as soon as a slot is free.
    case next
}
