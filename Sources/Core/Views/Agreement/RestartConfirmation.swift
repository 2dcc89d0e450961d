import ApusPrimitives

/// The progress of a starting process in confirming that its view is current. See "Restart" in `ViewAgreement`.
///
/// The states are unconfirmed, cold start, and running, in that order. A *cold start* is the wait for all voters after
/// the whole cluster was down, and is skipped if any voter was running.
struct RestartConfirmation: Sendable {
    private(set) var isConfirmed = false
    /// The deadline for waiting for all voters after the whole cluster was down (a cold start). Nil if no cold start is
    /// in progress.
    private(set) var coldStartUntil: Instant?
    /// The voters that have confirmed to this process that its newest view is current, because they know no later view.
    private(set) var voters: [StoreHolder] = []
    /// When the voters are queried next. Nil if no query is needed.
    private(set) var nextRequest: Instant?
    /// Whether any voter that confirmed the view was already running. If so, the cluster was not completely down, and
    /// no cold start wait is needed.
    private var hasSeenRunningVoter = false

    /// Whether startup is complete: the process has confirmed that its view is current, and is not waiting for voters
    /// after a full cluster restart.
    var isRunning: Bool { isConfirmed && coldStartUntil == nil }

    /// Sets when the voters are next queried for confirmation. No query is scheduled if the process is already
    /// confirmed or `time` is nil.
    mutating func scheduleConfirmationRequest(at time: Instant?) { nextRequest = isConfirmed ? nil : time }

    /// Discards the voters' confirmations that this process's view is current. Called when a newer view makes them
    /// obsolete.
    mutating func discardVoterReports() {
        voters = []
        hasSeenRunningVoter = false
    }

    mutating func recordRunningVoter() { hasSeenRunningVoter = true }

    /// Counts a voter's confirmation that it knows no later view. Returns false if the voter was already counted, or
    /// the process is already confirmed.
    mutating func addReportIfNew(from voter: StoreHolder) -> Bool {
        guard !isConfirmed, !voters.contains(voter) else { return false }
        voters.append(voter)
        return true
    }

    /// Records that this process's view is confirmed to be current. Returns false if that was already recorded.
    mutating func markConfirmedIfNeeded() -> Bool {
        guard !isConfirmed else { return false }
        isConfirmed = true
        nextRequest = nil
        return true
    }

    /// Begins waiting for all voters after a full cluster restart (a cold start). Does not wait if a voter was already
    /// running. Returns whether the wait began.
    mutating func beginColdStartIfNeeded(until deadline: Instant) -> Bool {
        invariant(isConfirmed && coldStartUntil == nil, "a cold start must directly follow the confirmation")
        guard !hasSeenRunningVoter else { return false }
        coldStartUntil = deadline
        return true
    }

    /// Ends the wait for all voters after a full cluster restart (a cold start). Returns false if no such wait was in
    /// progress.
    mutating func endColdStartIfActive() -> Bool { coldStartUntil.take() != nil }
}
