import ApusPrimitives

/// The timer for a suspected member (Lifeguard, section IV-B). The timeout starts long, and shrinks with each
/// independent accuser.
///
/// With c of the K required confirmations, the timeout is max - (max - min) * log(c + 1) / log(K + 1), counted from the
/// start of the suspicion.
///
/// This timer deviates from the paper in two ways. An exit proof counts as one additional confirmation. And a late
/// confirmation never ends a suspicion immediately, but leaves the suspect the duration of one probe. Otherwise, two
/// members that were slow at the same time, and so suspected everyone, would confirm each other's suspicions and
/// declare healthy members dead before those could refute.
struct Suspicion: Hashable, Sendable {
    let subject: NodeID
    private(set) var startedAt: Instant
    /// The time at which the suspect is declared dead.
    private(set) var deadline: Instant
    let shortest: Duration
    let longest: Duration
    /// The number of other members (K) that must confirm the suspicion to reduce its timeout to `shortest`. Zero in a
    /// two-node cluster.
    let confirmationsNeeded: Int
    /// The member that raised the suspicion, followed by the members that confirmed it. At most `confirmationsNeeded +
    /// 1` names.
    private(set) var accusers: [NodeName]
    /// Whether one of the accusing members has observed that the suspect's process exited.
    private(set) var hasProof = false
    /// The minimum time that the suspect still has to refute the suspicion after a confirmation arrives.
    let grace: Duration

    init(
        of subject: NodeID, at now: Instant, by accuser: NodeName, shortest: Duration, longest: Duration,
        grace: Duration, confirmationsNeeded: Int
    ) {
        self.subject = subject
        startedAt = now
        self.shortest = shortest
        self.longest = longest
        self.grace = grace
        self.confirmationsNeeded = confirmationsNeeded
        accusers = [accuser]
        deadline = now
        deadline = startedAt + timeout
    }

    var confirmations: Int { min(confirmationsNeeded, accusers.count - 1 + (hasProof ? 1 : 0)) }

    /// Records a confirmation from `accuser`. Returns true if the confirmation is new and should be gossiped.
    mutating func addConfirmationIfNew(from accuser: NodeName, at now: Instant) -> Bool {
        guard accusers.count <= confirmationsNeeded, !accusers.contains(accuser) else { return false }
        accusers.append(accuser)
        shortenDeadline(at: now)
        return true
    }

    /// Records that an accusing member has observed the exit of the suspect's process. The observation counts as one
    /// more confirmation.
    mutating func recordExitProof(at now: Instant) {
        hasProof = true
        shortenDeadline(at: now)
    }

    private mutating func shortenDeadline(at now: Instant) {
        deadline = min(deadline, max(startedAt + timeout, now + grace))
    }

    private var timeout: Duration {
        guard confirmationsNeeded > 0 else { return shortest }
        let fraction = naturalLogarithm(Double(confirmations + 1)) / naturalLogarithm(Double(confirmationsNeeded + 1))
        return max(shortest, longest - (longest - shortest) * fraction)
    }

    /// Delays the timer after this process was paused, because the suspect's refutation may be waiting unread in the
    /// socket.
    mutating func postpone(by delay: Duration) {
        startedAt += delay
        deadline += delay
    }
}
