import ApusPrimitives

/// Tracks the parent tasks that this node's blocked tasks wait for, and when to poll each parent. See
/// `TaskOwner+Dependencies.swift`.
struct ParentTracker: Sendable {
    /// A parent task, on any node, that tasks of this node wait for.
    private struct AwaitedParent: Sendable {
        var children: Set<TaskID> = []  // Bound: one entry per unfinished task.
        /// The time at which the parent's outcome is next polled. Any entry for this parent in `polls` with a different
        /// time is stale.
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
        /// The rescan covers only the polls that are scheduled at or before this time. Polls that are added during the
        /// rescan get a later time.
        let end: Instant
        var last: Poll?
    }

    private var awaited: [TaskID: AwaitedParent] = [:]  // Bound: one entry per parent of an unfinished task.
    private var polls = SortedChunks<Poll>()  // Bound: one entry per awaited parent.
    private var rescan: Rescan?

    var isRescanning: Bool { rescan != nil }

    func isAwaited(_ parent: TaskID) -> Bool { awaited[parent] != nil }

    /// Registers children that wait for a parent. A parent that is new to the tracker is polled immediately.
    mutating func addChildren(_ children: some Sequence<TaskID>, of parent: TaskID) {
        if awaited[parent] == nil {
            awaited[parent] = AwaitedParent(pollAt: .zero)
            schedulePoll(of: parent, at: .zero)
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
    mutating func removeParentReturningChildren(_ parent: TaskID) -> Set<TaskID> {
        awaited.removeValue(forKey: parent)?.children ?? []
    }

    func hasDuePolls(at now: Instant) -> Bool { isRescanning || polls.first.map { $0.at <= now } ?? false }

    /// Removes the next due poll, and returns the parent task to poll with its waiting children. Returns nil if no poll
    /// is due. The caller must then remove the parent or schedule its next poll.
    mutating func takeNextDuePoll(at now: Instant) -> (parent: TaskID, children: Set<TaskID>)? {
        while let poll = polls.first, poll.at <= now {
            _ = polls.popFirst()
            guard let waiting = awaited[poll.parent], waiting.pollAt == poll.at else { continue }
            return (poll.parent, waiting.children)
        }
        return nil
    }

    mutating func scheduleNextPoll(of parent: TaskID, at now: Instant) {
        // During a rescan, add a nanosecond so that the new poll is later than `Rescan.end`. The rescan would otherwise
        // make this poll due immediately again.
        schedulePoll(of: parent, at: now + Limits.parentPollInterval + .nanoseconds(isRescanning ? 1 : 0))
    }

    /// Starts making every parent's poll due immediately. There may be a million parents, so `continueRescan` does the
    /// work in batches.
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
            // Skip polls that are already due or are stale. Also skip a parent that the last lookup did not find,
            // because that parent may be moving between owners and needs time to arrive.
            guard poll.at > now, let waiting = awaited[poll.parent], waiting.pollAt == poll.at,
                waiting.notFoundCount == 0
            else { continue }
            polls.remove(at: position)
            schedulePoll(of: poll.parent, at: .zero)
        }
    }

    private mutating func schedulePoll(of parent: TaskID, at: Instant) {
        awaited[parent]?.pollAt = at
        polls.insert(Poll(at: at, parent: parent))
    }

    /// Makes a parent's poll due immediately if any task waits for that parent. Called when the parent's outcome is
    /// committed on this node, so that its children are updated promptly.
    mutating func pollImmediatelyIfAwaited(_ id: TaskID) { if awaited[id] != nil { schedulePoll(of: id, at: .zero) } }

    /// Records that no node knows the parent task. Schedules an early poll, unless the parent has now been missing
    /// `Limits.parentNotFoundLimit` times in a row.
    ///
    /// - Returns: Whether the parent is now considered lost.
    mutating func recordMissAndCheckIfLost(parent: TaskID, at now: Instant) -> Bool {
        guard let misses = awaited[parent]?.notFoundCount else { return false }
        if misses + 1 >= Limits.parentNotFoundLimit { return true }
        awaited[parent]?.notFoundCount += 1
        schedulePoll(of: parent, at: now + Limits.parentNotFoundRetryInterval)
        return false
    }

    mutating func resetNotFoundCount(of parent: TaskID) { awaited[parent]?.notFoundCount = 0 }
}
