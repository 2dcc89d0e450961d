import ApusPrimitives

/// The progress of a starting process in confirming that its view is current. See "Restart" in `ViewAgreement`.
///
/// States: unconfirmed -> confirmed and in a cold start -> running. The cold start is skipped if a voter was running.
struct RestartConfirmation: Sendable {
    private(set) var isConfirmed = false
    /// The end of the cold start. Nil if no cold start is in progress.
    private(set) var coldStartUntil: Instant?
    /// The voters of the newest view that have reported to this process that they know no later view.
    private(set) var voters: [StoreHolder] = []
    /// When the voters are queried next. Nil if no query is needed.
    private(set) var nextRequest: Instant?
    /// Whether any confirming voter was running, which rules out a cold start.
    private var hasSeenRunningVoter = false

    /// Whether the process is confirmed and its cold start, if any, has ended.
    var isRunning: Bool { isConfirmed && coldStartUntil == nil }

    /// Schedules the next query, unless the process is confirmed or `time` is nil.
    mutating func scheduleRequest(at time: Instant?) { nextRequest = isConfirmed ? nil : time }

    /// Discards the reports about the previous view.
    mutating func discardReports() {
        voters = []
        hasSeenRunningVoter = false
    }

    mutating func recordRunningVoter() { hasSeenRunningVoter = true }

    /// Counts a voter's report. Returns false if the report is a duplicate or is no longer needed.
    mutating func addReport(from voter: StoreHolder) -> Bool {
        guard !isConfirmed, !voters.contains(voter) else { return false }
        voters.append(voter)
        return true
    }

    /// Marks the process as confirmed. Returns false if it already was.
    mutating func markConfirmed() -> Bool {
        guard !isConfirmed else { return false }
        isConfirmed = true
        nextRequest = nil
        return true
    }

    /// Begins a cold start unless a voter was running, and returns whether it began.
    mutating func beginColdStartIfNeeded(until deadline: Instant) -> Bool {
        invariant(isConfirmed && coldStartUntil == nil, "a cold start must directly follow the confirmation")
        guard !hasSeenRunningVoter else { return false }
        coldStartUntil = deadline
        return true
    }

    /// Ends the cold start. Returns false if none was in progress.
    mutating func endColdStart() -> Bool { coldStartUntil.take() != nil }
}
