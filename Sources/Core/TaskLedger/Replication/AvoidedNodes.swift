public import ApusPrimitives

/// The nodes to which a ledger recently could not be replicated or moved. Each further failure doubles the time for
/// which a node is avoided.
public struct AvoidedNodes: Sendable {
    /// Bound: at most one entry per node that failed within twice `Limits.slowSecondaryCooldown`.
    private var entries: [NodeName: (until: Instant, period: Duration)] = [:]

    public init() {}

    public mutating func recordFailure(of name: NodeName, at now: Instant) {
        guard !contains(name, at: now) else { return }
        entries = entries.filter { now - $0.value.until < Limits.slowSecondaryCooldown }
        let period =
            entries[name].map { min($0.period * 2, Limits.slowSecondaryCooldown) } ?? Limits.failedReplicaCooldown
        entries[name] = (now + period, period)
    }

    public func contains(_ name: NodeName, at now: Instant) -> Bool { entries[name].map { now < $0.until } ?? false }
}

extension Limits {
    /// How long a node is avoided after its first failure.
    static let failedReplicaCooldown = Duration.seconds(20)
}
