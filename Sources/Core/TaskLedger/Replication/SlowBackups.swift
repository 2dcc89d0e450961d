import ApusPrimitives

/// Detects backup replicas whose slow disks delay every commit while the primary's disk is fast, so that they can be
/// replaced.
///
/// A replica is slow if most of its recent responses took longer than `Limits.slowResponseThreshold` plus the network
/// round trip. A slow replica is not chosen again for a while, so the placement stops changing if the replacement is no
/// better.
struct SlowBackups: Sendable {
    private var counts: [NodeName: Int] = [:]  // Bound: one entry per follower.
    private var slowReplicas: [(name: NodeName, until: Instant)] = []
    /// While the local journal has unsynced entries: its durable sequence number, and since when that number is
    /// unchanged.
    private var localSync: (durable: UInt64, since: Instant)?
    private var localDiskSlowUntil = Instant.zero

    /// Records a response, and marks the replica as slow after too many late responses.
    ///
    /// - Parameter waited: How long requests had been waiting without a response.
    mutating func recordResponse(
        _ name: NodeName, after waited: Duration, roundTripAllowance: Duration, at now: Instant
    ) {
        let isLate = waited > Limits.slowResponseThreshold + roundTripAllowance
        let count = min(max(counts[name, default: 0] + (isLate ? 1 : -1), 0), 2 * Limits.slowResponseCount)
        counts[name] = count == 0 ? nil : count
        guard count >= Limits.slowResponseCount, now >= localDiskSlowUntil else { return }
        counts[name] = nil
        slowReplicas.removeAll { $0.name == name || $0.until <= now }
        slowReplicas.append((name, now + Limits.slowBackupCooldown))
        if slowReplicas.count > Limits.replicas { slowReplicas.removeFirst() }
    }

    /// Suspends the detection while the local disk is slow too, because another replica would then not help.
    mutating func suspendIfLocalDiskIsSlow(durable: UInt64, isWaiting: Bool, at now: Instant) {
        guard isWaiting else { return localSync = nil }
        guard let localSync, localSync.durable == durable else { return self.localSync = (durable, now) }
        if now - localSync.since > Limits.slowResponseThreshold {
            localDiskSlowUntil = now + Limits.slowLocalDiskCooldown
        }
    }

    func isMarkedSlow(_ name: NodeName, at now: Instant) -> Bool {
        slowReplicas.contains { $0.name == name && now < $0.until }
    }

    mutating func removeLateResponseCounts(exceptFor names: [NodeName]) {
        counts = counts.filter { names.contains($0.key) }
    }
}

extension Limits {
    /// The response time above which a replica's response is late. A healthy disk needs a hundredth of this time.
    static let slowResponseThreshold = Duration.milliseconds(300)
    /// The excess of late over timely responses at which a replica is considered slow.
    static let slowResponseCount = 5
    /// How long other nodes are preferred to a slow replica.
    static let slowBackupCooldown = Duration.seconds(600)
    /// How long after a slow local sync the primary marks no replica as slow.
    static let slowLocalDiskCooldown = Duration.seconds(10)
}
