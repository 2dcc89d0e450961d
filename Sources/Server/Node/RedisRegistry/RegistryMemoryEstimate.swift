import ApusPrimitives

/// How much memory outcomes take in the registry, if they go on ending as in the last minute: each stays for its `result_ttl`.
struct RegistryMemoryEstimate: Sendable {
    /// Bytes times seconds.
    private var recent: SlidingWindow<Double>?

    mutating func record(_ byteCount: Int, for ttl: Duration, at now: Instant) {
        if recent == nil { recent = SlidingWindow(start: now, empty: 0) }
        recent?.record(at: now) { $0 += Double(byteCount + Limits.registryOverhead) * ttl.secondsValue }
    }

    func bytes(at now: Instant) -> Double {
        guard let (parts, span) = recent?.snapshot(at: now) else { return 0 }
        return parts.reduce(0, +) / max(span.secondsValue, 10)
    }
}

extension Limits {
    /// Bytes that Redis takes for an outcome beside its document: two keys, a token, and their times.
    static let registryOverhead = 500
}
