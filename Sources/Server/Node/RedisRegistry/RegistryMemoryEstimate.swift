import ApusPrimitives

/// Estimates the registry memory that outcomes need if tasks keep finishing at the last minute's rate. Each outcome is
/// stored for its `result_ttl`.
struct RegistryMemoryEstimate: Sendable {
    /// The sum of size times TTL over the outcomes written in the last minute, in byte-seconds. Nil before the first
    /// write.
    private var recent: SlidingWindow<Double>?

    mutating func recordWrite(byteCount: Int, ttl: Duration, at now: Instant) {
        if recent == nil { recent = SlidingWindow(start: now, empty: 0) }
        recent?.updateCurrentBucket(at: now) { $0 += Double(byteCount) * ttl.secondsValue }
    }

    func estimatedBytes(at now: Instant) -> Double {
        guard let (parts, span) = recent?.snapshot(at: now) else { return 0 }
        return parts.reduce(0, +) / max(span.secondsValue, 10)
    }
}

extension Limits {
    /// The memory, in bytes, that Redis needs per task outcome in addition to the outcome's document. It covers
    /// the key, the fencing token and the expiry time.
    static let registryOverhead = 200
    /// The same in the previous release's format, which has two keys.
    static let previousRegistryOverhead = 500
}
