public import ApusPrimitives
public import ApusTaskLedger
import ApusViews

// Encodes schedule settings and schedule statuses. The node that fires a schedule reports its status. An encoded
// schedule takes about 40 bytes, plus its name, cron expression and task.

extension TaskSpec {
    /// The task in the wire encoding that `ScheduleSettings.task` stores.
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.writeTaskSpec(self)
        return writer.bytes
    }

    public init(encoded bytes: [UInt8]) throws(WireError) { try self.init(encoded: bytes, format: Format.current) }

    fileprivate init(encoded bytes: [UInt8], format: UInt16) throws(WireError) {
        var reader = ByteReader(bytes[...], now: .zero, format: format)
        self = try reader.readTaskSpec()
        try reader.skipFieldsAndRequireEnd()
    }
}

/// The status of a schedule, as reported by the node that fires it.
public struct ScheduleStatus: Hashable, Sendable {
    public var name: String
    public var version: UInt64
    /// The most recent firings, newest last. At most `Limits.recentFirings`.
    public var recent: [FiringRecord]
    /// The reason why the next firing is late or cannot be computed, at most `Limits.scheduleProblemBytes` long. Nil if
    /// there is no problem.
    public var problem: String?

    public init(name: String, version: UInt64, recent: [FiringRecord], problem: String?) {
        self.name = name
        self.version = version
        self.recent = recent
        self.problem = problem
    }
}

extension ByteWriter {
    mutating func writeScheduleSettings(_ value: ScheduleSettings) {
        writeString(value.name)
        switch value.timing {
        case .cron(let text, let zone):
            writeUInt8(1)
            writeString(text)
            writeString(zone)
        case .interval(let milliseconds):
            writeUInt8(2)
            writeVarint(milliseconds)
        }
        writeVarint(UInt64(value.jitter))
        writeUInt8(value.overlap.rawValue)
        writeUInt8(value.catchUp.rawValue)
        writeBool(value.isPaused)
        writeUInt8(value.inherited.rawValue)
        writeByteString(value.task)
        writeVarint(value.version)
        writeTimestamp(value.since)
        writeTimestamp(value.createdAt)
        writeEndOfFields()
    }

    /// Writes schedule statuses, which must be the last value of their message.
    public mutating func writeScheduleStatuses(_ values: [ScheduleStatus]) {
        writeArray(values) { $0.writeScheduleStatus($1) }
        // Missed firings are written as a separate field, because earlier releases cannot decode the `missed` outcome.
        writeField(1, values.map { $0.recent.filter(\.isMissed).map(\.time) }, unlessEqualTo: values.map { _ in [] }) {
            $0.writeArray($1) { $0.writeArray($1) { $0.writeTimestamp($1) } }
        }
    }

    public mutating func writeScheduleStatus(_ value: ScheduleStatus) {
        writeString(value.name)
        writeVarint(value.version)
        writeArray(value.recent.filter { !$0.isMissed }) { writer, firing in
            writer.writeTimestamp(firing.time)
            switch firing.outcome {
            case .missed: break
            case .fired(let id):
                writer.writeUInt8(1)
                writer.writeTaskID(id)
            case .skipped(let id):
                writer.writeUInt8(2)
                writer.writeTaskID(id)
            }
        }
        writeOptional(value.problem) { $0.writeTruncatedString($1, maxBytes: Limits.scheduleProblemBytes) }
    }
}

extension ByteReader {
    /// Reads a schedule, and also validates its task, because a schedule with an unreadable task could never fire.
    mutating func readScheduleSettings() throws(WireError) -> ScheduleSettings {
        let name = try readSettingName("schedule")
        let timing: ScheduleSettings.Timing =
            switch try readUInt8() {
            case 1:
                .cron(
                    try readString(upTo: Limits.cronBytes, "cron expression"),
                    timeZone: try readString(upTo: Limits.nameBytes, "time zone"))
            case 2: .interval(try readBoundedVarint(upTo: UInt64(Limits.longestInterval), "interval"))
            default: throw .invalid("timing of a schedule")
            }
        let jitter = UInt32(try readBoundedVarint(upTo: UInt64(Limits.scheduleJitter), "jitter"))
        guard let overlap = OverlapPolicy(rawValue: try readUInt8()) else { throw .invalid("overlap policy") }
        guard let catchUp = CatchUpPolicy(rawValue: try readUInt8()) else { throw .invalid("catch-up policy") }
        let isPaused = try readBool()
        let inherited = ScheduleSettings.Inherited(rawValue: try readUInt8())
        var task = try readByteString(upTo: Limits.scheduledTaskBytes, "task of a schedule")
        let spec = try TaskSpec(encoded: task, format: format)
        if format != Format.current { task = spec.encoded }
        let version = try readVarint()
        var schedule = ScheduleSettings(
            name: name, timing: timing, jitter: jitter, overlap: overlap, catchUp: catchUp, isPaused: isPaused,
            inherited: inherited, task: task, since: try readTimestamp())
        schedule.version = version
        schedule.createdAt = try readTimestamp()
        try skipFields()
        return schedule
    }

    /// Reads schedule statuses, which must be the last value of their message.
    public mutating func readScheduleStatuses() throws(WireError) -> [ScheduleStatus] {
        var statuses = try readArray(upTo: Limits.schedules, "schedules") { reader throws(WireError) in
            try reader.readScheduleStatus()
        }
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            let missed = try reader.readArray(upTo: statuses.count, "missed firings") { reader throws(WireError) in
                try reader.readArray(upTo: Limits.recentFirings, "missed firings") { reader throws(WireError) in
                    FiringRecord(time: try reader.readTimestamp(), outcome: .missed)
                }
            }
            for (index, missed) in missed.enumerated() {
                statuses[index].recent = (statuses[index].recent + missed).indexSorted { $0.time < $1.time }
            }
            return true
        }
        return statuses
    }

    public mutating func readScheduleStatus() throws(WireError) -> ScheduleStatus {
        ScheduleStatus(
            name: try readSettingName("schedule"), version: try readVarint(),
            recent: try readArray(upTo: Limits.recentFirings, "firings") { reader throws(WireError) in
                let time = try reader.readTimestamp()
                switch try reader.readUInt8() {
                case 1: return FiringRecord(time: time, outcome: .fired(try reader.readTaskID()))
                case 2: return FiringRecord(time: time, outcome: .skipped(try reader.readTaskID()))
                default: throw .invalid("outcome of a firing")
                }
            },
            problem: try readOptionalString(upTo: Limits.scheduleProblemBytes, "problem of a schedule"))
    }
}

extension Limits {
    /// The maximum length of a schedule's problem description in a message. Longer text is truncated.
    static let scheduleProblemBytes = 512
}
