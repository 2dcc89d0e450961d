/// How often a failed task is retried, and how long the task waits before each retry.
public struct RetryPolicy: Hashable, Sendable {
    public enum Backoff: UInt8, Sendable, CaseIterable {
        /// The delay is `base * 2^(retry - 1)`.
        case exponential
        /// The delay is `base * retry`.
        case linear
        /// The delay is always `base`.
        case fixed
        /// The task is retried immediately.
        case none
    }

    /// The number of retries after the first attempt, from 0 to `Limits.retries`.
    public var maxRetries: UInt16
    public var backoff: Backoff
    /// The delay before the first retry, in milliseconds.
    public var base: UInt32
    /// The longest delay, in milliseconds.
    public var maximum: UInt32
    /// The jitter in thousandths (0...1000). Each delay is multiplied by a random factor between 1 - jitter and 1 +
    /// jitter.
    public var jitter: UInt16

    public init(
        maxRetries: UInt16 = 3, backoff: Backoff = .exponential, base: UInt32 = 1000, maximum: UInt32 = 3_600_000,
        jitter: UInt16 = 200
    ) {
        self.maxRetries = maxRetries
        self.backoff = backoff
        self.base = base
        self.maximum = maximum
        self.jitter = jitter
    }

    /// Returns the delay before retry number `retry`, where 1 is the first retry.
    public func delay(beforeRetry retry: UInt32, using generator: inout some RandomNumberGenerator) -> Duration {
        let uncapped: UInt64 =
            switch backoff {
            case .exponential where base == 0: 0
            case .exponential: retry > 32 ? UInt64(maximum) : UInt64(base) << UInt64(max(retry, 1) - 1)
            case .linear: UInt64(base) * UInt64(retry)
            case .fixed: UInt64(base)
            case .none: 0
            }
        let bounded = min(uncapped, UInt64(maximum))
        guard bounded > 0 else { return .zero }
        let thousandths =
            jitter == 0 ? 1000 : UInt64.random(in: 1000 - UInt64(jitter)...1000 + UInt64(jitter), using: &generator)
        return .milliseconds(Int64(min(bounded * thousandths / 1000, UInt64(maximum))))
    }
}
