public import ApusPrimitives

/// Tracks the schedules that this node is responsible for: up to which time each schedule's firings are decided (fired
/// or skipped), and when to evaluate the schedule next.
///
/// - A schedule that was created, changed or just moved to this node is evaluated immediately. Evaluation starts at the
///   last firing known to be decided, or at `since`, but no earlier than the catch-up window allows (`catchUpStart`).
///   If the last decided time is in the future, it came from a wrong clock, and no firing is considered missed.
/// - A schedule's firings are decided in order. A firing that cannot be decided blocks the later ones, and is retried
///   after `Limits.firingRetryDelay`. The retry recomputes the due times, so the catch-up policy applies to firings
///   that have become late.
/// - A firing that is too late for the catch-up policy is recorded as missed, and reported once (`takeMissedFirings`).
/// - A schedule is not evaluated if it is paused, or if this node cannot compute its times. Resuming a schedule creates
///   a new version that starts at that moment, so firings during the pause do not count as missed.
public struct Timetable: Sendable {
    /// The definition of a schedule in the current cluster view.
    public struct Plan: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        /// The current term of the ledger that is responsible for the schedule. A new term means that the ledger has a
        /// new primary process, so this node then discards its state for the schedule.
        public var term: UInt64
        /// The time before which the schedule never fires.
        public var since: Timestamp
        public var catchUp: CatchUpPolicy
        public var isPaused: Bool

        public init(
            name: String, version: UInt64, term: UInt64, since: Timestamp, catchUp: CatchUpPolicy, isPaused: Bool
        ) {
            self.name = name
            self.version = version
            self.term = term
            self.since = since
            self.catchUp = catchUp
            self.isPaused = isPaused
        }
    }

    /// A firing that is due. The caller must now either create its task or skip it.
    public struct Due: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        public var time: Timestamp
    }

    /// The status of a schedule on this node.
    public struct State: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        /// The most recent firings, newest last. At most `Limits.recentFirings`.
        public var recent: [FiringRecord]
        /// The reason why the next firing is late or cannot be computed. Nil if there is no problem.
        public var problem: String?
    }

    /// Firings of one schedule that were missed and will not be caught up.
    public struct Missed: Hashable, Sendable {
        public var name: String
        /// The most recent missed times in ascending order, at most `Limits.recentFirings`.
        public var times: [Timestamp]
        /// The error of the last attempt to fire the schedule. Nil if no attempt failed on this node, as when the
        /// firings were missed because no node was available.
        public var reason: String?
    }

    private struct Row: Sendable {
        let plan: Plan
        /// The schedule's firing times. Nil if this node cannot compute them.
        let timing: ScheduleTiming?
        /// The time up to which every firing has been fired, skipped or recorded as missed.
        var evaluatedUpTo: Timestamp
        /// The time of the next evaluation. Nil if no evaluation is scheduled.
        var evaluateAt: Timestamp?
        /// The due firing times from the last evaluation that have not been fired or skipped yet.
        var pending: ArraySlice<Timestamp> = []
        /// The end of the time range that the last evaluation searched. `pending` holds all unhandled firings up to
        /// this time.
        var horizon: Timestamp
        var recent: [FiringRecord] = []
        var problem: String?
        /// The ranges of firing times that were already fired or skipped, newest last. If the clock is set back, these
        /// times occur again, and the ranges prevent a second firing. The tasks' idempotency keys are not enough for
        /// that, because the keys may have expired.
        var decided: [DecidedRange] = []
        /// The reason why the last firing in `recent` was missed, or nil if the reason is unknown.
        var missReason: String?

        mutating func appendRecentFiring(_ firing: FiringRecord) {
            recent.append(firing)
            recent.removeFirst(max(0, recent.count - Limits.recentFirings))
        }
    }

    /// A range of consecutive firing times that were all fired or skipped.
    private struct DecidedRange: Sendable {
        let from: Timestamp
        var to: Timestamp
    }

    /// One row per schedule, sorted by name.
    private var rows: [Row] = []
    private var missed: [Missed] = []

    public init() {}

    /// The earliest time at which a schedule must be evaluated. Nil if no evaluation is scheduled.
    public var nextEvaluation: Timestamp? { rows.lazy.compactMap(\.evaluateAt).min() }

    /// Replaces the set of schedules that this node evaluates. `plans` must be sorted by name.
    ///
    /// - Parameter resolve: Called for each new or changed schedule. Returns the schedule's timing, and the time of the
    ///   last firing known to be handled, if any.
    public mutating func install(
        _ plans: [Plan], at now: Timestamp,
        resolveTiming resolve: (Plan) throws(ScheduleError) -> (timing: ScheduleTiming, decided: Timestamp?)
    ) {
        let known = Dictionary(rows.map { ($0.plan.name, $0) }, uniquingKeysWith: { first, _ in first })
        rows = plans.map { plan in
            if let row = known[plan.name], row.plan == plan { return row }
            var row: Row
            do throws(ScheduleError) {
                let (timing, decided) = try resolve(plan)
                let evaluatedUpTo = max(plan.since, min(decided ?? plan.since, now))
                row = Row(plan: plan, timing: timing, evaluatedUpTo: evaluatedUpTo, horizon: evaluatedUpTo)
                if !plan.isPaused { row.evaluateAt = evaluatedUpTo }
            } catch {
                row = Row(plan: plan, timing: nil, evaluatedUpTo: plan.since, horizon: plan.since)
                row.problem = error.description
            }
            return row
        }
    }

    /// Returns the next due firing, or nil if none is due. The caller must call `markDecided` or `scheduleRetry` before
    /// calling this method again.
    public mutating func nextDueFiring(at now: Timestamp) -> Due? {
        for index in rows.indices {
            rewindIfClockWentBack(forRowAt: index, now: now)
            while let evaluateAt = rows[index].evaluateAt, evaluateAt <= now, let timing = rows[index].timing {
                if let time = rows[index].pending.first {
                    return Due(name: rows[index].plan.name, version: rows[index].plan.version, time: time)
                }
                queueDueFirings(forRowAt: index, timing: timing, at: now)
            }
        }
        return nil
    }

    /// Moves a schedule's evaluation position back after the clock was set back, so that the repeated times are
    /// evaluated again. A time that has already fired does not create a second task.
    private mutating func rewindIfClockWentBack(forRowAt index: Int, now: Timestamp) {
        let latest = max(rows[index].plan.since, now)
        guard rows[index].evaluateAt != nil,
            rows[index].evaluatedUpTo.milliseconds - latest.milliseconds > Limits.scheduleGrace
        else { return }
        rows[index].evaluatedUpTo = latest
        rows[index].horizon = latest
        rows[index].pending = []
        rows[index].evaluateAt = latest
    }

    private mutating func queueDueFirings(forRowAt index: Int, timing: ScheduleTiming, at now: Timestamp) {
        let catchUp = rows[index].plan.catchUp
        let start = timing.catchUpStart(after: rows[index].evaluatedUpTo, at: now, policy: catchUp)
        let due = DueFirings(timing, after: start, at: now, catchUp: catchUp)
        let decided = rows[index].decided
        func isUndecided(_ time: Timestamp) -> Bool { !decided.contains { $0.from <= time && time <= $0.to } }
        switch catchUp {
        case .none:
            recordMissedFirings(
                forRowAt: index,
                times: timing.recentFirings(after: start, upTo: DueFirings.missedFiringCutoff(at: now)).filter(
                    isUndecided))
        // With the catch-up policy `one`, the last missed firing runs in place of all missed firings, so none is
        // recorded as missed.
        case .one: break
        case .all:
            recordMissedFirings(
                forRowAt: index,
                times: timing.recentFirings(after: rows[index].evaluatedUpTo, upTo: start).filter(isUndecided))
        }
        rows[index].pending = due.times.filter(isUndecided)[...]
        rows[index].horizon = due.evaluatedUpTo
        if rows[index].pending.isEmpty { scheduleNextEvaluation(forRowAt: index, timing: timing) }
    }

    private mutating func recordMissedFirings(forRowAt index: Int, times: [Timestamp]) {
        guard let last = times.last else { return }
        // Advance `evaluatedUpTo` past the missed times now, so that they are not evaluated again if the next firing
        // fails.
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, last)
        for time in times { rows[index].appendRecentFiring(FiringRecord(time: time, outcome: .missed)) }
        rows[index].missReason = rows[index].problem
        missed.append(Missed(name: rows[index].plan.name, times: times, reason: rows[index].problem))
    }

    /// Removes and returns the firings that were found to be missed since the last call.
    public mutating func takeMissedFirings() -> [Missed] {
        defer { missed = [] }
        return missed
    }

    /// The schedules on this node whose most recent firing was missed, sorted by name.
    public var late: [Missed] {
        rows.compactMap { row in
            guard let last = row.recent.last, last.isMissed else { return nil }
            return Missed(name: row.plan.name, times: [last.time], reason: row.missReason)
        }
    }

    /// Completes an evaluation after all its due firings are handled, and schedules the next evaluation.
    private mutating func scheduleNextEvaluation(forRowAt index: Int, timing: ScheduleTiming) {
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, rows[index].horizon)
        rows[index].problem = nil
        rows[index].evaluateAt = timing.nextFiring(after: rows[index].evaluatedUpTo)
    }

    /// Records that a due firing was fired or skipped. The corresponding ledger entry may not be committed yet.
    public mutating func markDecided(_ due: Due) {
        guard let index = rowIndex(for: due), rows[index].pending.first == due.time else { return }
        rows[index].pending.removeFirst()
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, due.time)
        guard let timing = rows[index].timing else { return }
        recordDecidedTime(due.time, forRowAt: index, timing: timing)
        if rows[index].pending.isEmpty { scheduleNextEvaluation(forRowAt: index, timing: timing) }
    }

    private mutating func recordDecidedTime(_ time: Timestamp, forRowAt index: Int, timing: ScheduleTiming) {
        if let last = rows[index].decided.indices.last, timing.nextFiring(after: rows[index].decided[last].to) == time {
            rows[index].decided[last].to = time
        } else {
            rows[index].decided.append(DecidedRange(from: time, to: time))
            rows[index].decided.removeFirst(max(0, rows[index].decided.count - Limits.decidedRanges))
        }
    }

    /// Records why a due firing can be neither fired nor skipped now, and schedules another evaluation.
    public mutating func scheduleRetry(of due: Due, reason problem: String, at now: Timestamp) {
        guard let index = rowIndex(for: due) else { return }
        rows[index].pending = []
        rows[index].problem = problem
        rows[index].evaluateAt = Timestamp(milliseconds: now.milliseconds + Limits.firingRetryDelay)
    }

    /// Adds a firing's committed outcome to the schedule's recent firings.
    public mutating func recordFiring(_ firing: FiringRecord, for due: Due) {
        guard let index = rowIndex(for: due) else { return }
        rows[index].appendRecentFiring(firing)
    }

    private func rowIndex(for due: Due) -> Int? {
        var (low, high) = (0, rows.count)
        while low < high {
            let middle = (low + high) / 2
            if rows[middle].plan.name < due.name { low = middle + 1 } else { high = middle }
        }
        let isMatch = low < rows.count && rows[low].plan.name == due.name && rows[low].plan.version == due.version
        return isMatch ? low : nil
    }

    /// Returns the state of the named schedule, or of all schedules on this node if `name` is nil.
    public func scheduleStates(named name: String?) -> [State] {
        rows.filter { name == nil || $0.plan.name == name }.map {
            State(name: $0.plan.name, version: $0.plan.version, recent: $0.recent, problem: $0.problem)
        }
    }
}

extension Limits {
    /// The delay in milliseconds before a failed attempt to fire a schedule is retried.
    public static let firingRetryDelay: Int64 = 250
    /// The maximum size of a schedule's `decided` list, which holds the time ranges whose firings were already fired or
    /// skipped. A new range starts whenever the clock jumps, or the node is busy for longer than `scheduleGrace`.
    fileprivate static let decidedRanges = 8
}
