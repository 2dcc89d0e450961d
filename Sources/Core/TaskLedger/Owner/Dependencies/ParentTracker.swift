import ApusPrimitives

/// Tracks the parent tasks that this node's blocked tasks wait for, and when to poll each parent. See
/// `TaskOwner+Dependencies.swift`.
struct ParentTracker: Sendable {
    /// A parent task, on any node, that tasks of this node wait for.
    private struct AwaitedParent: Sendable {
        var children: Set<TaskID> = []  // Bound: one entry per unfinished task.
        /// When the parent is polled next. A `Poll` with a different time is stale.
        var pollAt: Instant
        /// The number of consecutive lookups in which no node knew the parent.
        var notFoundCount = 0
    }

    private struct Poll: Ordered, Comparable {
        var at: Instant
        var parent: TaskID

        var key: Poll { self }
        static func < (a: Poll, b: Poll) -> Bool { (a.at, a.parent) < (b.at, b.parent) }
    }

    /// A pass that makes all scheduled polls due immediately after a view change, because the parents may have new
    /// owners.
    private struct Rescan: Sendable {
        /// The latest poll time to include. Polls scheduled after the rescan started have later times.
        let end: Instant
        var last: Poll?
    }

    private var awaited: [TaskID: AwaitedParent] = [:]  // Bound: one entry per parent of an unfinished task.
    private var polls = SortedChunks<Poll>()  // Bound: the size of `awaited`.
    private var rescan: Rescan?

    var isRescanning: Bool { rescan != nil }

    func isAwaited(_ parent: TaskID) -> Bool { awaited[parent] != nil }

    /// Registers children that wait for a parent. A parent that is new to the tracker is polled immediately.
    mutating func addChildren(_ children: some Sequence<TaskID>, of parent: TaskID) {
        if awaited[parent] == nil {
            awaited[parent] = AwaitedParent(pollAt: .zero)
            schedulePoll(parent, at: .zero)
        }
        awaited[parent]?.children.formUnion(children)
    }

    mutating func addBlockedTask(_ record: TaskRecord) {
        for parent in record.pendingParents { addChildren(CollectionOfOne(record.id), of: parent) }
        if let task = record.spec.startingTask, !record.awaitsSteps {
            addChildren(CollectionOfOne(record.id), of: task)
        }
    }

    /// Stops tracking a parent, and returns the children that waited for it.
    @discardableResult
    mutating func remove(_ parent: TaskID) -> Set<TaskID> { awaited.removeValue(forKey: parent)?.children ?? [] }

    func hasDuePolls(at now: Instant) -> Bool { isRescanning || polls.first.map { $0.at <= now } ?? false }

    /// Returns the next parent whose poll is due. The caller must remove the parent or schedule its next poll.
    mutating func takeNextDuePoll(at now: Instant) -> (parent: TaskID, children: Set<TaskID>)? {
        while let poll = polls.first, poll.at <= now {
            _ = polls.popFirst()
            guard let waiting = awaited[poll.parent], waiting.pollAt == poll.at else { continue }
            return (poll.parent, waiting.children)
        }
        return nil
    }

    mutating func scheduleNextPoll(_ parent: TaskID, at now: Instant) {
        // Add a nanosecond during a rescan, so that the new poll falls after the rescan's end.
        schedulePoll(parent, at: now + Limits.parentPollInterval + .nanoseconds(isRescanning ? 1 : 0))
    }

    /// Starts a rescan that polls every parent again. There may be a million parents, so each turn handles a part.
    mutating func startRescan(at now: Instant) {
        if !awaited.isEmpty { rescan = Rescan(end: now + Limits.parentPollInterval) }
    }

    mutating func continueRescan(at now: Instant, upTo limit: Int) {
        var remaining = limit
        while remaining > 0, let progress = rescan {
            remaining -= 1
            guard let position = polls.position(after: progress.last), polls[position].at <= progress.end else {
                rescan = nil
                return
            }
            let poll = polls[position]
            rescan?.last = poll
            // Do not hurry the poll of a parent that was not found, because it may be moving between owners.
            guard poll.at > now, let waiting = awaited[poll.parent], waiting.pollAt == poll.at,
                waiting.notFoundCount == 0
            else { continue }
            polls.remove(at: position)
            schedulePoll(poll.parent, at: .zero)
        }
    }

    private mutating func schedulePoll(_ parent: TaskID, at: Instant) {
        awaited[parent]?.pollAt = at
        polls.insert(Poll(at: at, parent: parent))
    }

    /// Makes a parent's poll due after its outcome was committed on this node, so that the next turn updates its
    /// children.
    mutating func handleLocalOutcome(_ id: TaskID) { if awaited[id] != nil { schedulePoll(id, at: .zero) } }

    /// Records that no node knows the parent, and schedules an early poll unless the limit is reached.
    ///
    /// - Returns: Whether the parent is now considered lost.
    mutating func recordNotFound(_ parent: TaskID, at now: Instant) -> Bool {
        guard let misses = awaited[parent]?.notFoundCount else { return false }
        if misses + 1 >= Limits.parentNotFoundLimit { return true }
        awaited[parent]?.notFoundCount += 1
        schedulePoll(parent, at: now + Limits.parentNotFoundRetryInterval)
        return false
    }

    mutating func recordFound(_ parent: TaskID) { awaited[parent]?.notFoundCount = 0 }
}
