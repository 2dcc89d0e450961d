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
        /// The replica's ledger is being replaced by a full copy. The rest of the scan and the entries after `sent`
        /// remain to be sent. A nil scan means that no chunk has been sent yet.
        case copying(LedgerScan?, sent: LogPosition)
    }

    let holder: StoreHolder
    /// Whether the view lists the replica as a backup replica. Otherwise it is a learner.
    var isBackup: Bool
    var progress = Progress.probing(isProbeInFlight: false)
    /// The number of the full copy that is being sent to the replica, if any.
    var copyNumber: UInt64 = 0
    /// The sequence number up to which the replica has acknowledged entries in the current term.
    var acknowledged: UInt64 = 0
    var requestsInFlight = 0
    /// Increases whenever the requests in flight are abandoned, so that their late replies are ignored.
    var epoch: UInt32 = 0
    /// When the link went down or a request first failed. Nil if the replica is healthy.
    var failingSince: Instant?
    /// Since when requests have been in flight without a response, and how many checks have observed that.
    var pendingResponse: (since: Instant, checks: Int)?
    /// The extra time that a response may take because of the network round trip.
    var roundTripAllowance = Duration.zero
    /// Whether the replica has lost acknowledged entries. A view must remove it until it has caught up again.
    var hasLostEntries = false

    /// Counts one check, and returns whether requests have been waiting for longer than `timeout`.
    ///
    /// Several checks are required, because a process that resumes after a pause sees its old requests just before
    /// their responses.
    mutating func checkUnresponsive(at now: Instant, longerThan timeout: Duration) -> Bool {
        guard requestsInFlight > 0 else {
            pendingResponse = nil
            return false
        }
        pendingResponse = (pendingResponse?.since ?? now, (pendingResponse?.checks ?? 0) + 1)
        return pendingResponse.map { now - $0.since > timeout && $0.checks > 3 } ?? false
    }

    mutating func resetProgress() {
        epoch &+= 1
        pendingResponse = nil
        requestsInFlight = 0
        progress = .probing(isProbeInFlight: false)
    }
}

extension Limits {
    /// The maximum number of append and copy requests in flight to one replica.
    public static let replicationWindow = 8
}
