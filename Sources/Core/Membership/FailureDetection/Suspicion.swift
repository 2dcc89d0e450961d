import ApusPrimitives

/// The timer that decides when a suspected member is declared dead (Lifeguard, section IV-B). The timeout starts long,
/// and shrinks each time another member confirms that it also suspects the member.
///
/// With c of the K required confirmations, the timeout is max - (max - min) * log(c + 1) / log(K + 1), counted from the
/// start of the suspicion.
///
/// This timer deviates from the paper in two ways:
/// - An observation that the suspect's process has exited counts as one additional confirmation.
/// - A late confirmation never ends the timer immediately. The suspect still gets the duration of one probe to announce
///   that it is alive. This matters when two members are slow at the same time, and so suspect everyone. They would
///   otherwise confirm each other's suspicions, and declare healthy members dead before those members could respond.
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

    /// Extends the timer after this process was paused. During the pause, the suspect may have announced that it is
    /// alive, and that message may still be unread in the socket.
    mutating func postpone(by delay: Duration) {
        startedAt += delay
        deadline += delay
    }
}

/// Returns the natural logarithm, with the same result on every platform. The Swift standard library has no such
/// function, and the C libraries' versions differ in the last digit.
func naturalLogarithm(_ value: Double) -> Double {
    precondition(value > 0 && value.isFinite, "The logarithm needs a positive, finite value.")
    // Uses ln(m 2^e) = e ln 2 + 2 artanh((m - 1) / (m + 1)). Each term of the series is at least 9 times smaller than
    // the previous term.
    let t = (value.significand - 1) / (value.significand + 1)
    var power = t
    var sum = 0.0
    for term in 0..<20 {
        sum += power / Double(2 * term + 1)
        power *= t * t
    }
    return Double(value.exponent) * 0.693_147_180_559_945_3 + 2 * sum
}
