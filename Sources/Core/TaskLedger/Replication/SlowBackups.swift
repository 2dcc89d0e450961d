import ApusPrimitives

/// Backups that keep every commit waiting by their disks, while this node's own disk does not. Others are tried in their place.
///
/// A backup is slow if most of its last answers have taken longer than `Limits.slowAnswer` beyond the way to it and back.
/// One that is slow is not chosen again for a while: the next one may be no better, and then all stay where they are.
struct SlowBackups: Sendable {
    private var counts: [NodeName: Int] = [:]  // Bound: followers, see `forget`.
    private var slowReplicas: [(name: NodeName, until: Instant)] = []
    /// What the own journal has not made durable yet: up to where it was, and since when.
    private var localSync: (durable: UInt64, since: Instant)?
    private var localDiskSlowUntil = Instant.zero

    /// - Parameter waited: how long nothing had come from it when it answered.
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

    /// Where the own disk is no better, nothing is gained by another backup.
    mutating func checkLocalDisk(durable: UInt64, isWaiting: Bool, at now: Instant) {
        guard isWaiting else { return localSync = nil }
        guard let localSync, localSync.durable == durable else { return self.localSync = (durable, now) }
        if now - localSync.since > Limits.slowResponseThreshold {
            localDiskSlowUntil = now + Limits.slowLocalDiskCooldown
        }
    }

    func contains(_ name: NodeName, at now: Instant) -> Bool {
        slowReplicas.contains { $0.name == name && now < $0.until }
    }

    mutating func removeCounts(exceptFor names: [NodeName]) { counts = counts.filter { names.contains($0.key) } }
}

extension Limits {
    /// Beyond this a backup's answer is late: a good disk takes a hundredth of it.
    static let slowResponseThreshold = Duration.milliseconds(300)
    /// So many late answers more than good ones make a backup slow.
    static let slowResponseCount = 5
    /// For how long others are preferred to a slow backup.
    static let slowBackupCooldown = Duration.seconds(600)
    /// For how long after a slow sync of its own a primary does not judge others.
    static let slowLocalDiskCooldown = Duration.seconds(10)
}
