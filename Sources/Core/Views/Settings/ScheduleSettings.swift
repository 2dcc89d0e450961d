public import ApusPrimitives

/// The definition of a schedule: the task to submit, and when to submit it.
///
/// Schedules are cluster settings, so they change through views and every node knows them. Each change creates a new
/// **version**, whose number is that of the view that applies the change. The version takes effect at `since`. Times
/// before `since` never fire, and the missed firings of the previous version are discarded. A change without effect
/// creates no version, so repeating a request is harmless.
public struct ScheduleSettings: Hashable, Sendable {
    public enum Timing: Hashable, Sendable {
        case cron(String, timeZone: String)
        /// A fixed interval in milliseconds, counted from `since`.
        case interval(UInt64)
    }

    /// The task options that a schedule inherits from its queue, because the scheduled task does not set them. The
    /// values are read from the queue's settings each time the schedule fires.
    public struct Inherited: OptionSet, Hashable, Sendable {
        public let rawValue: UInt8
        public init(rawValue: UInt8) { self.rawValue = rawValue }

        public static let maxRetries = Inherited(rawValue: 1)
        public static let retry = Inherited(rawValue: 2)
        public static let timeout = Inherited(rawValue: 4)
        static let all: Inherited = [.maxRetries, .retry, .timeout]
    }

    public let name: String
    public var timing: Timing
    /// The maximum random delay of each firing, in milliseconds.
    public var jitter: UInt32
    public var overlap: OverlapPolicy
    public var catchUp: CatchUpPolicy
    public var isPaused: Bool
    public var inherited: Inherited
    /// The task to submit, in wire encoding and at most `Limits.scheduledTaskBytes` long.
    public var task: [UInt8]
    /// The number of the view that created or last changed the schedule.
    public var version: UInt64
    /// The time at which this version took effect, by the clock of the node that received the request.
    public var since: Timestamp
    public var createdAt: Timestamp

    /// Creates a schedule for a change request. The view that applies the change assigns the version.
    public init(
        name: String, timing: Timing, jitter: UInt32 = 0, overlap: OverlapPolicy = .skip,
        catchUp: CatchUpPolicy = .none, isPaused: Bool = false, inherited: Inherited = [], task: [UInt8],
        since: Timestamp
    ) {
        self.name = name
        self.timing = timing
        self.jitter = jitter
        self.overlap = overlap
        self.catchUp = catchUp
        self.isPaused = isPaused
        self.inherited = inherited
        self.task = task
        self.since = since
        version = 0
        createdAt = since
    }

    /// The approximate encoded size, in bytes.
    public var cost: Int {
        let timing =
            switch timing {
            case .cron(let text, let zone): text.utf8.count + zone.utf8.count
            case .interval: 8
            }
        return 48 + name.utf8.count + timing + task.count
    }

    func validate() throws(ViewError) {
        func require(_ condition: Bool, fieldName: String) throws(ViewError) {
            guard condition else { throw .malformed("schedule \(name): invalid \(fieldName)") }
        }
        guard NodeName.isValid(name) else { throw .malformed("invalid schedule name") }
        switch timing {
        case .cron(let text, let zone):
            try require((1...Limits.cronBytes).contains(text.utf8.count), fieldName: "cron expression")
            try require((1...Limits.nameBytes).contains(zone.utf8.count), fieldName: "time zone")
        case .interval(let milliseconds):
            try require(
                (UInt64(Limits.scheduleInterval)...UInt64(Limits.longestInterval)).contains(milliseconds),
                fieldName: "interval")
        }
        try require(jitter <= Limits.scheduleJitter, fieldName: "jitter")
        try require(inherited.isSubset(of: .all), fieldName: "inheritance")
        try require((1...Limits.scheduledTaskBytes).contains(task.count), fieldName: "task")
        // Reject times outside the range that the encoder supports. The encoder would clamp them, and the view on disk
        // would then differ from the view that the voters decided.
        for time in [since, createdAt] {
            try require((0...Limits.lastMillisecond).contains(time.milliseconds), fieldName: "time")
        }
    }
}

extension ClusterSettings {
    public func schedule(named name: String) -> ScheduleSettings? {
        let position = schedulePosition(of: name)
        return position.isKnown ? schedules[position.index] : nil
    }

    /// Returns the index at which the schedule is or would be inserted, and whether the schedule exists.
    private func schedulePosition(of name: String) -> (index: Int, isKnown: Bool) {
        var (low, high) = (0, schedules.count)
        while low < high {
            let middle = (low + high) / 2
            if schedules[middle].name < name { low = middle + 1 } else { high = middle }
        }
        return (low, low < schedules.count && schedules[low].name == name)
    }

    /// Creates or replaces a schedule. An unchanged schedule keeps its version.
    ///
    /// - Parameter viewNumber: The number of the view that is being planned, which becomes the schedule's version.
    mutating func setSchedule(_ schedule: ScheduleSettings, viewNumber: UInt64) throws(SettingsRejection) {
        let position = schedulePosition(of: schedule.name)
        var schedule = schedule
        if position.isKnown {
            let old = schedules[position.index]
            schedule.createdAt = old.createdAt
            var same = schedule
            (same.version, same.since) = (old.version, old.since)
            if same == old { return }
            schedules[position.index] = schedule
        } else {
            guard schedules.count < Limits.schedules else { throw .tooManySchedules }
            schedules.insert(schedule, at: position.index)
        }
        schedules[position.index].version = viewNumber
        guard schedules.reduce(0, { $0 + $1.cost }) <= Limits.schedulesBytes else { throw .schedulesTooLarge }
    }

    mutating func removeSchedule(named name: String) throws(SettingsRejection) {
        let position = schedulePosition(of: name)
        guard position.isKnown else { throw .unknownSchedule }
        schedules.remove(at: position.index)
    }

    func validateSchedules() throws(ViewError) {
        guard schedules.count <= Limits.schedules else { throw .malformed("too many schedules (\(schedules.count))") }
        guard zip(schedules, schedules.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("schedules are not sorted by name")
        }
        for schedule in schedules { try schedule.validate() }
        guard schedules.reduce(0, { $0 + $1.cost }) <= Limits.schedulesBytes else {
            throw .malformed("the schedules exceed their total size limit")
        }
    }
}
