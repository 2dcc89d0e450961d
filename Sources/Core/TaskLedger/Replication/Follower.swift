public import ApusPrimitives

/// The primary's record of one replica: which entries were sent to it, and which it has acknowledged.
///
/// A follower starts in `probing`, and moves to `streaming` once it reports its log position. It moves to `copying` if
/// its log is not a prefix of the primary's, and back to `probing` whenever the link fails. One request is in flight
/// while probing, and up to `Limits.replicationWindow` afterwards.
struct Follower: Sendable {
    enum Progress: Sendable {
        /// The replica's log position is unknown.
        case probing(isProbeInFlight: Bool)
        /// All entries up to `sent` have been sent.
        case streaming(sent: LogPosition)
        /// The primary is sending the replica a full copy of the ledger. The `LedgerScan` tracks the tasks that remain
        /// to be sent, and is nil before the first chunk. `sent` is the position of the last log entry that was sent.
        case copying(LedgerScan?, sent: LogPosition)
    }

    let holder: StoreHolder
    /// Whether the view lists the replica as a secondary. If false, the replica is a learner that is still catching up.
    var isSecondary: Bool
    var progress = Progress.probing(isProbeInFlight: false)
    /// The number that identifies the latest full copy sent to the replica, or 0 if none was sent.
    var copyNumber: UInt64 = 0
    /// The sequence number up to which the replica has acknowledged entries in the current term.
    var acknowledged: UInt64 = 0
    var requestsInFlight = 0
    /// A counter that increases whenever the requests in flight are abandoned, so that late replies to them can be
    /// ignored.
    var epoch: UInt32 = 0
    /// The number of times that the replica answered a probe, but not the entries or the full copy that followed.
    var failedTransfers = 0
    /// When the last response arrived whose duration `SlowSecondaries` counted.
    var lastSampledAt = Instant.zero
    /// When the link went down or a request first failed. Nil if the replica is healthy.
    var failingSince: Instant?
    /// The state of the timeout check while the replica owes a response: when a check first found the response
    /// outstanding, and how many checks have run since. Each response resets the value to nil.
    var pendingResponse: (since: Instant, checks: Int)?
    /// The extra time that a response may take because of the network round trip.
    var roundTripAllowance = Duration.zero
    /// Whether the replica has lost entries that it had acknowledged. A new view must then remove it from the
    /// secondaries until it has caught up again.
    var hasLostEntries = false

    /// Records one timeout check, and returns whether requests have been waiting for a response for longer than
    /// `timeout`.
    ///
    /// The result is true only after several checks. Otherwise, a primary whose process was paused would report a
    /// timeout on resuming, before it has read the responses that arrived during the pause.
    mutating func pollIsUnresponsive(at now: Instant, longerThan timeout: Duration) -> Bool {
        invariant(requestsInFlight >= 0, "\(holder) has answered more requests than it was sent")
        guard requestsInFlight > 0 else {
            pendingResponse = nil
            return false
        }
        pendingResponse = (pendingResponse?.since ?? now, (pendingResponse?.checks ?? 0) + 1)
        return pendingResponse.map { now - $0.since > timeout && $0.checks > 3 } ?? false
    }

    mutating func recordFailure(at now: Instant) {
        switch progress {
        case .probing: break
        case .streaming, .copying: failedTransfers += 1
        }
        resetProgress()
        if failingSince == nil { failingSince = now }
    }

    /// Returns whether requests have been failing for longer than `timeout`. Each answered probe restarts that time, so
    /// a learner also counts as failing after its second failed transfer.
    func isFailing(at now: Instant, longerThan timeout: Duration) -> Bool {
        !isSecondary && failedTransfers >= 2 || failingSince.map { now - $0 > timeout } ?? false
    }

    mutating func resetProgress() {
        epoch &+= 1
        pendingResponse = nil
        requestsInFlight = 0
        progress = .probing(isProbeInFlight: false)
    }
}

extension Limits {
    /// How long a secondary may be disconnected or unresponsive before it is replaced.
    public static let replicaTimeout = Duration.seconds(1)
    /// The lag, in entries, below which a new replica (learner) counts as nearly caught up. Commits then wait for the
    /// learner, which delays them by a few milliseconds.
    static let learnerCatchUpEntries: UInt64 = 4096
    /// The maximum number of append and copy requests in flight to one replica.
    public static let replicationWindow = 8
}
