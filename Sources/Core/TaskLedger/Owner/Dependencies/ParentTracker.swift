import ApusPrimitives

/// The tasks that blocked ones wait for, and when each is asked for next. See `Releasing`.
struct ParentTracker: Sendable {
    /// A task of somebody that tasks of this node wait for.
    private struct AwaitedParent: Sendable {
        var children: Set<TaskID> = []  // Bound: open tasks.
        /// When it is asked for again. A question for another time has lapsed.
        var pollAt: Instant
        /// How often in a row nobody has known it.
        var notFoundCount = 0
    }

    private struct Poll: Ordered, Comparable {
        var at: Instant
        var parent: TaskID

        var key: Poll { self }
        static func < (a: Poll, b: Poll) -> Bool { (a.at, a.parent) < (b.at, b.parent) }
    }

    /// Going through the questions that there were at a view: others may have the parents now, so none of them waits for its time.
    private struct Rescan: Sendable {
        /// Those that are asked since then are for later times.
        let end: Instant
        var last: Poll?
    }

    private var awaited: [TaskID: AwaitedParent] = [:]  // Bound: what open tasks wait for.
    private var polls = SortedChunks<Poll>()  // Bound: `awaited`.
    private var rescan: Rescan?

    var isRescanning: Bool { rescan != nil }

    func isAwaited(_ parent: TaskID) -> Bool { awaited[parent] != nil }

    /// A parent that nobody has waited for yet is asked for at once.
    mutating func add(_ children: some Sequence<TaskID>, of parent: TaskID) {
        if awaited[parent] == nil {
            awaited[parent] = AwaitedParent(pollAt: .zero)
            schedulePoll(parent, at: .zero)
        }
        awaited[parent]?.children.formUnion(children)
    }

    mutating func add(blocked record: TaskRecord) {
        for parent in record.pendingParents { add(CollectionOfOne(record.id), of: parent) }
        if let task = record.spec.startingTask, !record.awaitsSteps { add(CollectionOfOne(record.id), of: task) }
    }

    /// - Returns: the children that waited for it.
    @discardableResult
    mutating func remove(_ parent: TaskID) -> Set<TaskID> { awaited.removeValue(forKey: parent)?.children ?? [] }

    func hasDuePolls(at now: Instant) -> Bool { isRescanning || polls.first.map { $0.at <= now } ?? false }

    /// The next parent whose time has come. The caller removes it, or has it asked for later.
    mutating func takeDue(at now: Instant) -> (parent: TaskID, children: Set<TaskID>)? {
        while let poll = polls.first, poll.at <= now {
            _ = polls.popFirst()
            guard let waiting = awaited[poll.parent], waiting.pollAt == poll.at else { continue }
            return (poll.parent, waiting.children)
        }
        return nil
    }

    mutating func scheduleNextPoll(_ parent: TaskID, at now: Instant) {
        // Later than what was asked right before a view that comes at this moment.
        schedulePoll(parent, at: now + Limits.parentPollInterval + .nanoseconds(isRescanning ? 1 : 0))
    }

    /// Asks for everything again. There may be a million parents: each turn goes on with it.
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
            // One that nobody has known is asked for soon, and not sooner: it may be on its way from one owner to another.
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

    /// A task has ended here, committed: its children are told in the next turn.
    mutating func handleLocalOutcome(_ id: TaskID) { if awaited[id] != nil { schedulePoll(id, at: .zero) } }

    /// Nobody knows the parent.
    ///
    /// - Returns: whether it is lost; else it is asked for again soon.
    mutating func recordNotFound(_ parent: TaskID, at now: Instant) -> Bool {
        guard let misses = awaited[parent]?.notFoundCount else { return false }
        if misses + 1 >= Limits.parentNotFoundLimit { return true }
        awaited[parent]?.notFoundCount += 1
        schedulePoll(parent, at: now + Limits.parentNotFoundRetryInterval)
        return false
    }

    mutating func recordFound(_ parent: TaskID) { awaited[parent]?.notFoundCount = 0 }
}
