public import ApusPrimitives

/// Detects secondaries whose slow disks delay every commit while the primary's disk is fast, so that they can be
/// replaced.
///
/// A replica is slow if most of its recent responses took longer than `Limits.slowResponseThreshold` plus the network
/// round trip. The caller leaves out responses that the primary's own disk would explain. A slow replica is not chosen again for a while, so the placement stops changing if the replacement is no
/// better.
struct SlowSecondaries: Sendable {
    private var counts: [NodeName: Int] = [:]  // Bound: one entry per follower.
    private var slowReplicas: [(name: NodeName, until: Instant)] = []
    /// The progress of this node's own journal: the last synced sequence number, and since when that number has been
    /// unchanged. Nil while the journal has no unsynced entries.
    private var localSync: (durable: UInt64, since: Instant)?
    private var sharedStallUntil = Instant.zero
    /// The nodes that stopped responding although they were connected.
    var failed = AvoidedNodes()

    /// Records a response, and marks the replica as slow after too many late responses.
    ///
    /// - Parameter waited: The time from the request to the response.
    mutating func recordResponse(
        from name: NodeName, after waited: Duration, roundTripAllowance: Duration, at now: Instant
    ) {
        let isLate = waited > Limits.slowResponseThreshold + roundTripAllowance
        guard isLate || !counts.isEmpty else { return }
        let count = min(max(counts[name, default: 0] + (isLate ? 1 : -1), 0), 2 * Limits.slowResponseCount)
        counts[name] = count == 0 ? nil : count
        guard count >= Limits.slowResponseCount else { return }
        counts[name] = nil
        slowReplicas.removeAll { $0.name == name || $0.until <= now }
        slowReplicas.append((name, now + Limits.slowSecondaryCooldown))
        if slowReplicas.count > Limits.replicas { slowReplicas.removeFirst() }
    }

    /// Records the progress of the primary's own journal, to notice when its disk stalls.
    mutating func recordLocalProgress(durableSequence: UInt64, hasUnsyncedEntries: Bool, at now: Instant) {
        guard hasUnsyncedEntries else { return localSync = nil }
        guard let localSync, localSync.durable == durableSequence else {
            return self.localSync = (durableSequence, now)
        }
        if now - localSync.since > Limits.replicaTimeout * 3 / 4 {
            sharedStallUntil = max(sharedStallUntil, now + min(now - localSync.since, Limits.sharedStallTolerance))
        }
    }

    /// Returns whether the primary's own disk is stalled or has only just recovered. A silent replica may then be on the
    /// same storage, and removing it would cost a replica without speeding up any commit.
    func mayShareLocalStall(at now: Instant) -> Bool { now < sharedStallUntil }

    func isAvoided(_ name: NodeName, at now: Instant) -> Bool {
        isMarkedSlow(name, at: now) || failed.contains(name, at: now)
    }

    func isMarkedSlow(_ name: NodeName, at now: Instant) -> Bool {
        slowReplicas.contains { $0.name == name && now < $0.until }
    }

    mutating func removeLateResponseCounts(exceptFor names: [NodeName]) {
        counts = counts.filter { names.contains($0.key) }
    }
}

extension Limits {
    /// The time above which a disk sync or a replica's response is slow. A healthy disk needs a hundredth of this time.
    public static let slowResponseThreshold = Duration.milliseconds(200)
    /// The longest time that a primary waits for silent replicas after its own disk has recovered from a stall.
    static let sharedStallTolerance = Duration.seconds(5)
    /// The number by which a replica's late responses must outnumber its timely responses before it is considered slow.
    static let slowResponseCount = 5
    /// How long a node whose replica was slow is avoided when nodes are chosen for new replicas.
    static let slowSecondaryCooldown = Duration.seconds(600)
}
