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
    /// The progress of this node's own journal: the last synced sequence number, and since when that number has been
    /// unchanged. Nil while the journal has no unsynced entries.
    private var localSync: (durable: UInt64, since: Instant)?
    private var localDiskSlowUntil = Instant.zero

    /// Records a response, and marks the replica as slow after too many late responses.
    ///
    /// - Parameter waited: How long requests had been waiting without a response.
    mutating func recordResponse(
        from name: NodeName, after waited: Duration, roundTripAllowance: Duration, at now: Instant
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

    /// Pauses the detection of slow replicas while the primary's own disk is slow, because replacing a replica would
    /// then not speed up commits.
    mutating func pauseDetectionIfLocalDiskIsSlow(durableSequence: UInt64, hasUnsyncedEntries: Bool, at now: Instant) {
        guard hasUnsyncedEntries else { return localSync = nil }
        guard let localSync, localSync.durable == durableSequence else {
            return self.localSync = (durableSequence, now)
        }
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
    /// The number by which a replica's late responses must outnumber its timely responses before it is considered slow.
    static let slowResponseCount = 5
    /// How long a node whose replica was slow is avoided when nodes are chosen for new replicas.
    static let slowBackupCooldown = Duration.seconds(600)
    /// How long the detection of slow replicas is paused after the primary's own disk was slow.
    static let slowLocalDiskCooldown = Duration.seconds(10)
}
