import ApusPrimitives

/// Measures the longest interval in which the cluster accepted no submission.
struct AcceptanceGaps {
    private var lastAcceptance: Instant?
    private(set) var longestSeconds = 0.0

    mutating func startMeasuring(at now: Instant) { lastAcceptance = now }

    mutating func recordAcceptance(at now: Instant) {
        if let lastAcceptance { longestSeconds = max(longestSeconds, Double((now - lastAcceptance).nanoseconds) / 1e9) }
        if lastAcceptance != nil { lastAcceptance = now }
    }

    mutating func stopMeasuring(at now: Instant) { lastAcceptance = nil }
}
