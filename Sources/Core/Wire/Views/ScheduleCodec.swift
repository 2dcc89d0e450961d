public import ApusPrimitives
public import ApusTaskLedger
import ApusViews

// Schedules: as a part of the settings, and what their homes tell of them. One takes about 40 bytes besides its name, its
// cron expression and its task.

extension TaskSpec {
    /// As the settings carry it.
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.taskSpec(self)
        return writer.bytes
    }

    public init(encoded bytes: [UInt8]) throws(WireError) { try self.init(encoded: bytes, format: Format.current) }

    fileprivate init(encoded bytes: [UInt8], format: UInt16) throws(WireError) {
        var reader = ByteReader(bytes[...], now: .zero, format: format)
        self = try reader.taskSpec()
        try reader.finish()
    }
}

/// What the home of a schedule knows of it.
public struct ScheduleStatus: Hashable, Sendable {
    public var name: String
    public var version: UInt64
    /// The newest last: at most `Limits.recentFirings`.
    public var recent: [PastFiring]
    /// Why its next firing is late, or there is none: at most `Limits.scheduleProblemBytes`.
    public var problem: String?

    public init(name: String, version: UInt64, recent: [PastFiring], problem: String?) {
        self.name = name
        self.version = version
        self.recent = recent
        self.problem = problem
    }
}

extension ByteWriter {
    mutating func scheduleSettings(_ value: ScheduleSettings) {
        string(value.name)
        switch value.timing {
        case .cron(let text, let zone):
            uint8(1)
            string(text)
            string(zone)
        case .interval(let milliseconds):
            uint8(2)
            varint(milliseconds)
        }
        varint(UInt64(value.jitter))
        uint8(value.overlap.rawValue)
        uint8(value.catchUp.rawValue)
        bool(value.isPaused)
        uint8(value.inherited.rawValue)
        byteString(value.task)
        varint(value.version)
        timestamp(value.since)
        timestamp(value.createdAt)
        endFields()
    }

    public mutating func scheduleName(_ value: String?) { optional(value) { $0.string($1) } }

    /// The last value of its message.
    public mutating func scheduleStatuses(_ values: [ScheduleStatus]) {
        array(values) { $0.scheduleStatus($1) }
        // Beside them, since earlier versions know no such outcome.
        field(1, values.map { $0.recent.filter(\.isMissed).map(\.time) }, unless: values.map { _ in [] }) {
            $0.array($1) { $0.array($1) { $0.timestamp($1) } }
        }
    }

    public mutating func scheduleStatus(_ value: ScheduleStatus) {
        string(value.name)
        varint(value.version)
        array(value.recent.filter { !$0.isMissed }) { writer, firing in
            writer.timestamp(firing.time)
            switch firing.outcome {
            case .missed: break
            case .fired(let id):
                writer.uint8(1)
                writer.taskID(id)
            case .leftOut(let id):
                writer.uint8(2)
                writer.taskID(id)
            }
        }
        optional(value.problem) { $0.text($1, upTo: Limits.scheduleProblemBytes) }
    }
}

extension ByteReader {
    /// The task is looked at as well: one that cannot be read could never fire.
    mutating func scheduleSettings() throws(WireError) -> ScheduleSettings {
        let name = try settingName("schedule")
        let timing: ScheduleSettings.Timing =
            switch try uint8() {
            case 1:
                .cron(
                    try string(upTo: Limits.cronBytes, "cron expression"),
                    timeZone: try string(upTo: Limits.nameBytes, "time zone"))
            case 2: .interval(try number(upTo: UInt64(Limits.longestInterval), "interval"))
            default: throw .invalid("timing of a schedule")
            }
        let jitter = UInt32(try number(upTo: UInt64(Limits.scheduleJitter), "jitter"))
        guard let overlap = OverlapPolicy(rawValue: try uint8()) else { throw .invalid("overlap policy") }
        guard let catchUp = CatchUpPolicy(rawValue: try uint8()) else { throw .invalid("catch-up policy") }
        let isPaused = try bool()
        let inherited = ScheduleSettings.Inherited(rawValue: try uint8())
        var task = try byteString(upTo: Limits.scheduledTaskBytes, "task of a schedule")
        let spec = try TaskSpec(encoded: task, format: format)
        if format != Format.current { task = spec.encoded }
        let version = try varint()
        var schedule = ScheduleSettings(
            name: name, timing: timing, jitter: jitter, overlap: overlap, catchUp: catchUp, isPaused: isPaused,
            inherited: inherited, task: task, since: try timestamp())
        schedule.version = version
        schedule.createdAt = try timestamp()
        try skipFields()
        return schedule
    }

    public mutating func scheduleName() throws(WireError) -> String? {
        try optional { reader throws(WireError) in try reader.settingName("schedule") }
    }

    /// The last value of its message.
    public mutating func scheduleStatuses() throws(WireError) -> [ScheduleStatus] {
        var statuses = try array(upTo: Limits.schedules, "schedules") { reader throws(WireError) in
            try reader.scheduleStatus()
        }
        try fields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            let missed = try reader.array(upTo: statuses.count, "missed firings") { reader throws(WireError) in
                try reader.array(upTo: Limits.recentFirings, "missed firings") { reader throws(WireError) in
                    PastFiring(time: try reader.timestamp(), outcome: .missed)
                }
            }
            for (place, missed) in missed.enumerated() {
                statuses[place].recent = (statuses[place].recent + missed).sorted { $0.time < $1.time }
            }
            return true
        }
        return statuses
    }

    public mutating func scheduleStatus() throws(WireError) -> ScheduleStatus {
        ScheduleStatus(
            name: try settingName("schedule"), version: try varint(),
            recent: try array(upTo: Limits.recentFirings, "firings") { reader throws(WireError) in
                let time = try reader.timestamp()
                switch try reader.uint8() {
                case 1: return PastFiring(time: time, outcome: .fired(try reader.taskID()))
                case 2: return PastFiring(time: time, outcome: .leftOut(try reader.taskID()))
                default: throw .invalid("outcome of a firing")
                }
            },
            problem: try optional { reader throws(WireError) in
                try reader.string(upTo: Limits.scheduleProblemBytes, "problem of a schedule")
            })
    }
}

extension Limits {
    /// What keeps a schedule from firing, as a peer tells it; more is cut.
    static let scheduleProblemBytes = 512
}
