/// The limits that apply separately to each fairness key of a queue.
public struct KeyLimits: Hashable, Sendable {
    /// The maximum number of running tasks per key, at least 1. Nil means no limit.
    public var concurrency: UInt32?
    /// The rate limit per key, in thousandths of a task start per second. Nil means no limit.
    public var rate: UInt32?

    public init(concurrency: UInt32? = nil, rate: UInt32? = nil) {
        self.concurrency = concurrency
        self.rate = rate
    }

    public var isEmpty: Bool { concurrency == nil && rate == nil }
}
