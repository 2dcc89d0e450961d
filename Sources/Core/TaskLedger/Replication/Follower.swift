public import ApusPrimitives

/// A replica as its primary sees it: what was sent to it and what it has acknowledged.
///
/// `locating` -> `streaming` once it says where it is; `streaming` or `locating` -> `copying` if its history is not a
/// beginning of the primary's; back to `locating` whenever the link breaks. One request is under way while locating;
/// later up to `Limits.replicationWindow`.
struct Follower: Sendable {
    enum Progress: Sendable {
        /// Its place is not known. `isAsked`: a request is under way.
        case probing(isProbeInFlight: Bool)
        /// Everything up to `sent` is on its way.
        case streaming(sent: LogPosition)
        /// Its ledger is being replaced: the rest of the walk is still to be sent, and entries after `sent`. Nil: all is.
        case copying(LedgerScan?, sent: LogPosition)
    }

    let holder: StoreHolder
    /// Listed by the view; else a learner.
    var isBackup: Bool
    var progress = Progress.probing(isProbeInFlight: false)
    /// Of the copy that is sent to it, if any.
    var copyNumber: UInt64 = 0
    /// It holds everything up to this sequence number, in the current term.
    var acknowledged: UInt64 = 0
    var requestsInFlight = 0
    /// Requests of earlier links are answered no more: a reply names the epoch of its request.
    var epoch: UInt32 = 0
    /// Since when its link is down, or it does not acknowledge what it was sent.
    var failingSince: Instant?
    /// Since when requests are under way and none was answered, and how often that was looked at since.
    var pendingResponse: (since: Instant, looks: Int)?
    /// How much longer its answers may take by the way to it and back.
    var roundTripAllowance = Duration.zero
    /// It had more than it has now: a view is to release it until it holds everything again.
    var hasLostEntries = false

    /// Whether it has kept requests waiting for longer than `patience`. A process that was stopped finds old requests, and the
    /// answers to them right afterwards: so it has to have looked several times.
    mutating func checkUnresponsive(at now: Instant, longerThan timeout: Duration) -> Bool {
        guard requestsInFlight > 0 else {
            pendingResponse = nil
            return false
        }
        pendingResponse = (pendingResponse?.since ?? now, (pendingResponse?.looks ?? 0) + 1)
        return pendingResponse.map { now - $0.since > timeout && $0.looks > 3 } ?? false
    }

    mutating func resetProgress() {
        epoch &+= 1
        pendingResponse = nil
        requestsInFlight = 0
        progress = .probing(isProbeInFlight: false)
    }
}

extension Limits {
    /// Append and copy requests under way to one replica.
    public static let replicationWindow = 8
}
