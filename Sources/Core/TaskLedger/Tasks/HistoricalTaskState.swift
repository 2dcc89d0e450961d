public import ApusPrimitives

/// The state of a task at an earlier time, rebuilt by replaying its history up to that time.
///
/// Each event's timestamp comes from the node that owned the task then, and is adjusted so that events never appear out
/// of order. The task's record lacks two things, which therefore cannot be rebuilt: earlier owners, and the expiry
/// times of earlier runs.
public struct HistoricalTaskState: Hashable, Sendable {
    public var status: TaskStatus
    public var priority: Priority
    public var run: UInt32 = 1
    /// The number of attempts of the current run that had started by the requested time.
    public var attempt: UInt32 = 0
    public var interruptions: UInt32 = 0
    public var retriesUsed: UInt32 = 0
    public var startedAt: Timestamp?
    public var worker: NodeName?
    public var finishedAt: Timestamp?
    /// When the task was scheduled to start. Nil if it was not scheduled for a later time.
    public var due: Timestamp?
    public var failure: TaskFailure?
    public var isCancelRequested = false
    /// The runs that started in the `blocked` status.
    var blockedRuns: Set<UInt32> = []  // Bound: one entry per run of the task.

    public enum Lookup: Hashable, Sendable {
        case found(HistoricalTaskState)
        /// The task was accepted after the requested time.
        case notAccepted
        /// The history for the requested time was truncated, and now starts at `since`.
        case notRetained(since: Timestamp)
    }

    fileprivate enum Change {
        case leased(NodeName?)
        case started(at: Timestamp)
        case entry(TaskHistory.Entry)

        /// Whether the change is a cancellation request, which can occur at any point during an attempt.
        var isCancelRequest: Bool { if case .entry(let entry) = self { entry.kind == .cancelRequested } else { false } }
    }
}

extension TaskRecord {
    /// Returns the task's state at `time`, rebuilt from its history.
    ///
    /// - Parameter toWallClock: Converts an instant of this node's monotonic clock to wall-clock time.
    public func historicalState(at time: Timestamp, toWallClock: (Instant) -> Timestamp) -> HistoricalTaskState.Lookup {
        guard time >= id.createdAt else { return .notAccepted }
        let events = self.timeline()
        if history.truncatedCount > 0, let first = events.first?.at, time < first { return .notRetained(since: first) }
        var state = HistoricalTaskState(status: .pending, priority: spec.priority)
        // The task's original priority is the `from` value of its first priority change.
        for case .changed(_, from: let before) in history.entries.lazy.map(\.kind) {
            state.priority = before
            break
        }
        if !spec.dependencies.isEmpty || spec.startsBlocked {
            state.blockedRuns = Set(history.entries.filter { $0.kind == .released }.map(\.run)).union([1])
            if status == .blocked { state.blockedRuns.insert(run) }
        }
        if history.truncatedCount > 0 {
            restoreCountersFromTruncatedHistory(into: &state)
        } else if !spec.dependencies.isEmpty || spec.startsBlocked {
            state.status = .blocked
        } else if spec.delay > 0 {
            state.status = .scheduled
            state.due = Timestamp(milliseconds: id.createdAt.milliseconds + Int64(clamping: spec.delay))
        }
        for (at, change) in events where at <= time { state.apply(change, toWallClock: toWallClock) }
        if state.status == .scheduled, let due = state.due, due <= time {
            state.status = .pending
            state.due = nil
        }
        return .found(state)
    }

    /// Returns the task's changes in the order in which they happened. Owners' clocks may differ, so a timestamp that
    /// precedes the previous change is raised to that change's time.
    private func timeline() -> [(at: Timestamp, change: HistoricalTaskState.Change)] {
        var all: [(at: Timestamp, change: HistoricalTaskState.Change)] = []
        func addAttemptToTimeline(on node: NodeName?, leasedAt: Timestamp?, startedAt: Timestamp?) {
            guard let leasedAt else { return }
            // Find the cancellation requests that were made during this attempt, so that they can be sorted into place.
            // They are already at the end of `all`, because the history records an attempt only when it ends.
            let requests = all.reversed().prefix { $0.change.isCancelRequest }.count
            var segment = Array(all.suffix(requests))
            all.removeLast(requests)
            if let startedAt { segment.insert((max(startedAt, leasedAt), .started(at: startedAt)), at: 0) }
            segment.insert((leasedAt, .leased(node)), at: 0)
            all += segment.enumerated().indexSorted { ($0.element.at, $0.offset) < ($1.element.at, $1.offset) }
                .map(\.element)
        }
        for entry in history.entries {
            addAttemptToTimeline(on: entry.node, leasedAt: entry.leasedAt, startedAt: entry.startedAt)
            all.append((entry.at, .entry(entry)))
        }
        if status.isFinal {
            addAttemptToTimeline(on: worker, leasedAt: leasedAt, startedAt: startedAt)
            let at = finishedAt ?? id.createdAt
            all.append(
                (
                    at,
                    .entry(TaskHistory.Entry(kind: .ended(status, failure), at: at, run: run, token: finalToken))
                ))
        } else if let lease {
            addAttemptToTimeline(
                on: lease.holder.name, leasedAt: leasedAt, startedAt: lease.isStarted ? startedAt : nil)
        }
        for index in all.indices.dropFirst() { all[index].at = max(all[index].at, all[index - 1].at) }
        return all
    }

    /// Sets the run number and counters of `state` to the values that they had at the start of the retained history.
    /// The values are computed by subtracting the retained events from the task's current totals.
    private func restoreCountersFromTruncatedHistory(into state: inout HistoricalTaskState) {
        guard let first = history.entries.first else { return }
        state.run = first.run
        if case .retried = first.kind { state.run = first.run - 1 }
        guard state.run == run else { return }
        let blamed = history.entries.count { $0.run == run && $0.kind == .interrupted(isBlamed: true) }
        state.interruptions = interruptions >= blamed ? interruptions - UInt32(blamed) : 0
        let retried = UInt32(history.entries.count { $0.run == run && $0.isFailedAttempt })
        state.retriesUsed = retriesUsed >= retried ? retriesUsed - retried : 0
        let startedCount = history.entries.count { entry in
            guard entry.run == run, entry.leasedAt != nil else { return false }
            if case .interrupted = entry.kind { return entry.startedAt != nil }
            return true
        }
        let hasCurrentAttemptStarted = leasedAt != nil && (startedAt != nil || status.isFinal)
        let later = UInt32(startedCount + (hasCurrentAttemptStarted ? 1 : 0))
        state.attempt = startedAttempts >= later ? startedAttempts - later : 0
    }
}

extension HistoricalTaskState {
    fileprivate mutating func apply(_ change: Change, toWallClock wallClock: (Instant) -> Timestamp) {
        switch change {
        case .leased(let node):
            status = .processing
            due = nil
            worker = node
            startedAt = nil
        case .started(let at):
            attempt += 1
            startedAt = at
        case .entry(let entry):
            apply(entry, toWallClock: wallClock)
        }
    }

    private mutating func apply(_ entry: TaskHistory.Entry, toWallClock wallClock: (Instant) -> Timestamp) {
        switch entry.kind {
        case .attemptFailed(let failure):
            retriesUsed += 1
            countAttemptIfStartWasUnreported()
            self.failure = failure
            markPendingOrScheduled(due: entry.due.map(wallClock))
        case .interrupted(let isBlamed):
            if isBlamed { interruptions += 1 }
            markPendingOrScheduled(due: nil)
        case .ended(let status, let failure):
            countAttemptIfStartWasUnreported()
            self.status = status
            self.failure = failure
            due = nil
            finishedAt = entry.at
        case .retried:
            let isBlocked = blockedRuns.contains(entry.run)
            self = HistoricalTaskState(
                status: isBlocked ? .blocked : .pending, priority: priority, run: entry.run, blockedRuns: blockedRuns)
            if !isBlocked { markPendingOrScheduled(due: entry.due.map(wallClock)) }
        case .changed(let priority, from: _):
            self.priority = priority
            if status != .blocked { markPendingOrScheduled(due: entry.due.map(wallClock)) }
        case .cancelRequested:
            isCancelRequested = true
        case .released:
            markPendingOrScheduled(due: entry.due.map(wallClock))
        case .suspended(let isBlocked):
            countAttemptIfStartWasUnreported()
            failure = nil
            markPendingOrScheduled(due: entry.due.map(wallClock))
            if isBlocked { status = .blocked }
        }
    }

    /// Increments `attempt` for an attempt that is ending, if its start was never reported to the owner and so was not
    /// counted.
    private mutating func countAttemptIfStartWasUnreported() {
        if status == .processing, startedAt == nil { attempt += 1 }
    }

    private mutating func markPendingOrScheduled(due: Timestamp?) {
        status = due == nil ? .pending : .scheduled
        self.due = due
    }
}
