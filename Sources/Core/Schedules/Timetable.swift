public import ApusPrimitives

/// What the home of schedules has to consider, and when: for each schedule that is at home here, up to where its times are
/// decided, and when to look again.
///
/// - One that is new here, because it was made or changed, or since its home has just come here, is looked at at once: from the
///   last time on that is known to be decided, or from `since`, but not from farther back than a home looks (`LookingBack`). A
///   time in the future was decided by a clock that was wrong: nothing is known to have been missed then.
/// - Its times are decided one after the other. One that cannot be decided now stops the others of its schedule, and is tried
///   again after `Limits.firingRetry`; which times there are is then asked anew, so what has become too late meanwhile is
///   treated as the catch-up policy says.
/// - What comes too late by that policy is missed: it is remembered, and told once (`takeMissed`).
/// - A schedule that is paused, or whose times this node cannot tell, is not looked at. The pause is a version of its own, which
///   begins when it ends: what would have come while it lasted is not missed.
public struct Timetable: Sendable {
    /// A schedule, as a view has it.
    public struct Plan: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        /// The term in which its home is served: in another one nothing is known of it any more.
        public var term: UInt64
        /// Nothing before this time fires.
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

    /// Something to be decided now.
    public struct Due: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        public var time: Timestamp
    }

    /// What is known of a schedule here.
    public struct State: Hashable, Sendable {
        public var name: String
        public var version: UInt64
        /// The newest last: at most `Limits.recentFirings`.
        public var recent: [FiringRecord]
        /// Why its next firing is late, or there is none.
        public var problem: String?
    }

    /// Firings that nobody will make up for.
    public struct Missed: Hashable, Sendable {
        public var name: String
        /// Ascending: the last of them, at most `Limits.recentFirings`.
        public var times: [Timestamp]
        /// What was in the way when it was tried last; nil: nobody was there to try.
        public var reason: String?
    }

    private struct Row: Sendable {
        let plan: Plan
        /// Nil: not known here.
        let timing: ScheduleTiming?
        /// Everything up to here is decided.
        var evaluatedUpTo: Timestamp
        /// Nil: there is nothing to come.
        var evaluateAt: Timestamp?
        /// What the last look has found and is not decided yet.
        var pending: ArraySlice<Timestamp> = []
        /// Up to here nothing else has to be decided.
        var horizon: Timestamp
        var recent: [FiringRecord] = []
        var problem: String?
        /// The newest last. None of these times is decided again, even if the clock was ahead and they come only now: the keys of
        /// their tasks are free by then.
        var decided: [DecidedRange] = []
        /// Why the last of `recent` was missed.
        var missReason: String?

        mutating func appendRecent(_ firing: FiringRecord) {
            recent.append(firing)
            recent.removeFirst(max(0, recent.count - Limits.recentFirings))
        }
    }

    /// From one time to another, with all that the schedule has in between.
    private struct DecidedRange: Sendable {
        let from: Timestamp
        var to: Timestamp
    }

    /// Ascending by name.
    private var rows: [Row] = []
    private var missed: [Missed] = []

    public init() {}

    /// When to look next.
    public var nextEvaluation: Timestamp? { rows.lazy.compactMap(\.evaluateAt).min() }

    /// The schedules that are at home here, ascending by name.
    ///
    /// - Parameter look: asked of those that are new here: when they fire, and up to when that is decided; nil: nothing is
    ///   known to be.
    public mutating func install(
        _ plans: [Plan], at now: Timestamp,
        _ resolve: (Plan) throws(ScheduleError) -> (timing: ScheduleTiming, decided: Timestamp?)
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

    /// What to decide next. To be followed by `decided` or `failed`, until there is nothing more.
    public mutating func nextDue(at now: Timestamp) -> Due? {
        for index in rows.indices {
            rewindIfClockWentBack(index, to: now)
            while let evaluateAt = rows[index].evaluateAt, evaluateAt <= now, let timing = rows[index].timing {
                if let time = rows[index].pending.first {
                    return Due(name: rows[index].plan.name, version: rows[index].plan.version, time: time)
                }
                findDueFirings(index, timing, at: now)
            }
        }
        return nil
    }

    /// A clock that was ahead has decided about times that are yet to come: they are decided again when they come. Those that
    /// fired have their tasks, and get no others.
    private mutating func rewindIfClockWentBack(_ index: Int, to now: Timestamp) {
        let latest = max(rows[index].plan.since, now)
        guard rows[index].evaluateAt != nil,
            rows[index].evaluatedUpTo.milliseconds - latest.milliseconds > Limits.scheduleGrace
        else { return }
        rows[index].evaluatedUpTo = latest
        rows[index].horizon = latest
        rows[index].pending = []
        rows[index].evaluateAt = latest
    }

    private mutating func findDueFirings(_ index: Int, _ timing: ScheduleTiming, at now: Timestamp) {
        let catchUp = rows[index].plan.catchUp
        let start = timing.catchUpStart(after: rows[index].evaluatedUpTo, at: now, catchUp: catchUp)
        let due = DueFirings(timing, after: start, at: now, catchUp: catchUp)
        let decided = rows[index].decided
        func isUndecided(_ time: Timestamp) -> Bool { !decided.contains { $0.from <= time && time <= $0.to } }
        switch catchUp {
        case .none:
            recordMissed(
                index, timing.recentFirings(after: start, upTo: DueFirings.lateCutoff(at: now)).filter(isUndecided))
        // The last one stands for all.
        case .one: break
        case .all:
            recordMissed(index, timing.recentFirings(after: rows[index].evaluatedUpTo, upTo: start).filter(isUndecided))
        }
        rows[index].pending = due.times.filter(isUndecided)[...]
        rows[index].horizon = due.evaluatedUpTo
        if rows[index].pending.isEmpty { scheduleNextEvaluation(index, timing) }
    }

    private mutating func recordMissed(_ index: Int, _ times: [Timestamp]) {
        guard let last = times.last else { return }
        // They are not looked at again, whatever becomes of the next one.
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, last)
        for time in times { rows[index].appendRecent(FiringRecord(time: time, outcome: .missed)) }
        rows[index].missReason = rows[index].problem
        missed.append(Missed(name: rows[index].plan.name, times: times, reason: rows[index].problem))
    }

    /// What was found to be missed since this was asked last.
    public mutating func takeMissed() -> [Missed] {
        defer { missed = [] }
        return missed
    }

    /// The schedules at home here that have missed their last firing, ascending by name.
    public var late: [Missed] {
        rows.compactMap { row in
            guard let last = row.recent.last, last.isMissed else { return nil }
            return Missed(name: row.plan.name, times: [last.time], reason: row.missReason)
        }
    }

    /// Everything that the last look has found is decided.
    private mutating func scheduleNextEvaluation(_ index: Int, _ timing: ScheduleTiming) {
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, rows[index].horizon)
        rows[index].problem = nil
        rows[index].evaluateAt = timing.next(after: rows[index].evaluatedUpTo)
    }

    /// It is decided, though perhaps not committed yet.
    public mutating func markDecided(_ due: Due) {
        guard let index = index(of: due), rows[index].pending.first == due.time else { return }
        rows[index].pending.removeFirst()
        rows[index].evaluatedUpTo = max(rows[index].evaluatedUpTo, due.time)
        guard let timing = rows[index].timing else { return }
        recordDecidedTime(due.time, index, timing)
        if rows[index].pending.isEmpty { scheduleNextEvaluation(index, timing) }
    }

    private mutating func recordDecidedTime(_ time: Timestamp, _ index: Int, _ timing: ScheduleTiming) {
        if let last = rows[index].decided.indices.last, timing.next(after: rows[index].decided[last].to) == time {
            rows[index].decided[last].to = time
        } else {
            rows[index].decided.append(DecidedRange(from: time, to: time))
            rows[index].decided.removeFirst(max(0, rows[index].decided.count - Limits.decidedRanges))
        }
    }

    /// It cannot be decided now.
    public mutating func scheduleRetry(_ due: Due, _ problem: String, at now: Timestamp) {
        guard let index = index(of: due) else { return }
        rows[index].pending = []
        rows[index].problem = problem
        rows[index].evaluateAt = Timestamp(milliseconds: now.milliseconds + Limits.firingRetryDelay)
    }

    /// What became of it is committed.
    public mutating func recordFiring(_ firing: FiringRecord, for due: Due) {
        guard let index = index(of: due) else { return }
        rows[index].appendRecent(firing)
    }

    private func index(of due: Due) -> Int? {
        var (low, high) = (0, rows.count)
        while low < high {
            let middle = (low + high) / 2
            if rows[middle].plan.name < due.name { low = middle + 1 } else { high = middle }
        }
        let isMatch = low < rows.count && rows[low].plan.name == due.name && rows[low].plan.version == due.version
        return isMatch ? low : nil
    }

    /// Of one schedule, or of all that are at home here.
    public func states(of name: String?) -> [State] {
        rows.filter { name == nil || $0.plan.name == name }.map {
            State(name: $0.plan.name, version: $0.plan.version, recent: $0.recent, problem: $0.problem)
        }
    }
}

extension Limits {
    /// Milliseconds after which a firing is tried again that could not be decided.
    public static let firingRetryDelay: Int64 = 250
    /// Each time that a clock jumps, or a node is busy for longer than a firing may be late, begins another one.
    fileprivate static let decidedRanges = 8
}
