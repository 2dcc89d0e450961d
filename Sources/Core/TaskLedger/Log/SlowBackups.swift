import ApusPrimitives

/// Backups that keep every commit waiting by their disks, while this node's own disk does not. Others are tried in their place.
///
/// A backup is slow if most of its last answers have taken longer than `Limits.slowAnswer` beyond the way to it and back.
/// One that is slow is not chosen again for a while: the next one may be no better, and then all stay where they are.
struct SlowBackups: Sendable {
    private var counts: [NodeName: Int] = [:]  // Bound: followers, see `forget`.
    private var known: [(name: NodeName, until: Instant)] = []
    /// What the own journal has not made durable yet: up to where it was, and since when.
    private var own: (durable: UInt64, since: Instant)?
    private var isOwnSlowUntil = Instant.zero

    /// - Parameter waited: how long nothing had come from it when it answered.
    mutating func answered(_ name: NodeName, after waited: Duration, distance: Duration, at now: Instant) {
        let isLate = waited > Limits.slowAnswer + distance
        let count = min(max(counts[name, default: 0] + (isLate ? 1 : -1), 0), 2 * Limits.slowAnswers)
        counts[name] = count == 0 ? nil : count
        guard count >= Limits.slowAnswers, now >= isOwnSlowUntil else { return }
        counts[name] = nil
        known.removeAll { $0.name == name || $0.until <= now }
        known.append((name, now + Limits.slowBackupMemory))
        if known.count > Limits.replicas { known.removeFirst() }
    }

    /// Where the own disk is no better, nothing is gained by another backup.
    mutating func lookAtOwn(durable: UInt64, isWaiting: Bool, at now: Instant) {
        guard isWaiting else { return own = nil }
        guard let own, own.durable == durable else { return self.own = (durable, now) }
        if now - own.since > Limits.slowAnswer { isOwnSlowUntil = now + Limits.slowOwnDisk }
    }

    func contains(_ name: NodeName, at now: Instant) -> Bool { known.contains { $0.name == name && now < $0.until } }

    mutating func forget(exceptFor names: [NodeName]) { counts = counts.filter { names.contains($0.key) } }
}

extension Limits {
    /// Beyond this a backup's answer is late: a good disk takes a hundredth of it.
    static let slowAnswer = Duration.milliseconds(300)
    /// So many late answers more than good ones make a backup slow.
    static let slowAnswers = 5
    /// For how long others are preferred to a slow backup.
    static let slowBackupMemory = Duration.seconds(600)
    /// For how long after a slow sync of its own a primary does not judge others.
    static let slowOwnDisk = Duration.seconds(10)
}
