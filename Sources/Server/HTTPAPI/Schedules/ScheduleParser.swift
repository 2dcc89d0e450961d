import ApusAPIModel
import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses the body of `PUT /api/schedules/{schedule}` into a `ScheduleDraft`, or reports all its validation errors.
/// Only the syntax of the time zone name is checked here. The schedule service, which reads the time zone files, checks
/// that the zone exists.
struct ScheduleParser {
    static let fieldNames = ["cron", "interval", "time_zone", "jitter", "overlap", "catch_up", "paused", "task"]

    private var reader: FieldReader
    private let now: Timestamp
    private var cron: String?
    private var interval: UInt64?
    private var zone: String?
    private var jitter: UInt64?
    private var overlap: OverlapPolicy?
    private var catchUp: CatchUpPolicy?
    private var isPaused: Bool?
    private var task: TaskSpec?
    private var inherited: ScheduleSettings.Inherited = []

    private let settings: ClusterSettings?

    private init(_ body: [UInt8], now: Timestamp, settings: ClusterSettings?) {
        reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        self.now = now
        self.settings = settings
    }

    /// Parses a schedule, or throws a problem that lists all validation errors.
    ///
    /// - Parameter settings: The cluster settings, which supply the defaults that apps declare for the task's type.
    static func parse(
        _ body: [UInt8], name: String, now: Timestamp, settings: ClusterSettings?
    ) throws(Problem) -> ScheduleDraft {
        var parser = ScheduleParser(body, now: now, settings: settings)
        do {
            try parser.readBody()
            try parser.reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard let draft = parser.makeDraft(named: name), parser.reader.errors.isEmpty else {
            throw Problem.invalid(parser.reader.errors, in: "schedule")
        }
        return draft
    }

    private mutating func readBody() throws(JSONError) {
        guard
            try reader.validateRootIsObject(describedAs: "an object with \"task\" and either \"cron\" or \"interval\"")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        while let (key, jsonPointer) = try reader.nextMember(&members) {
            try readField(named: key, at: jsonPointer)
        }
        validateFieldCombinations()
    }

    private mutating func readField(named key: String, at jsonPointer: String) throws(JSONError) {
        switch key {
        case "cron":
            guard let text = try reader.readString(at: jsonPointer, describedAs: "a cron expression") else { return }
            do throws(ScheduleError) {
                _ = try CronExpression(text)
                cron = text
            } catch {
                reader.reportError(at: jsonPointer, error.description)
            }
        case "interval":
            guard
                let value = try reader.readSecondsAsMilliseconds(
                    at: jsonPointer, maxSeconds: Int(Limits.longestInterval / 1000))
            else {
                return
            }
            guard value >= UInt64(Limits.scheduleInterval) else {
                return reader.reportError(at: jsonPointer, "must be at least \(Limits.scheduleInterval / 1000) second")
            }
            interval = value
        case "time_zone":
            guard let name = try reader.readString(at: jsonPointer, describedAs: "a time zone name") else { return }
            guard TimeZoneRules.isValidZoneName(name) else {
                return reader.reportError(
                    at: jsonPointer,
                    "must be a time zone name such as \"Europe/Zurich\" or \"UTC\", got \(quoted(name))")
            }
            zone = name
        case "jitter":
            jitter = try reader.readSecondsAsMilliseconds(
                at: jsonPointer, maxSeconds: Int(Limits.scheduleJitter / 1000))
        case "overlap": overlap = try reader.readEnumCase(at: jsonPointer, nameOfCase: \.name)
        case "catch_up": catchUp = try reader.readEnumCase(at: jsonPointer, nameOfCase: \.name)
        case "paused": isPaused = try reader.readBool(at: jsonPointer)
        default: try readScheduledTask(at: jsonPointer)
        }
    }

    private mutating func readScheduledTask(at jsonPointer: String) throws(JSONError) {
        let (outcome, inherited) = try SubmissionParser.parseScheduleTask(
            from: &reader.parser, now: now, settings: settings)
        switch outcome {
        case .invalid(let items):
            for item in items { reader.reportError(at: jsonPointer + item.pointer, item.detail) }
        case .spec(let spec):
            guard spec.payload.count <= Limits.scheduledPayloadBytes else {
                return reader.reportError(
                    at: jsonPointer + "/payload",
                    "must be at most \(Limits.scheduledPayloadBytes) bytes in a schedule, got \(spec.payload.count)")
            }
            task = spec
            self.inherited = inherited
        }
    }

    private mutating func validateFieldCombinations() {
        func hasError(inField field: String) -> Bool { reader.errors.contains { $0.pointer.hasPrefix("/\(field)") } }
        if cron != nil, interval != nil {
            reader.reportError(at: "/interval", "cannot be combined with \"cron\"")
        } else if cron == nil, interval == nil, !hasError(inField: "cron"), !hasError(inField: "interval") {
            reader.reportError(at: "/cron", "is required unless \"interval\" is set")
        }
        if zone != nil, interval != nil, cron == nil {
            reader.reportError(at: "/time_zone", "applies only to \"cron\", not to \"interval\"")
        }
        if task == nil, !hasError(inField: "task") { reader.reportError(at: "/task", "is required") }
    }

    private func makeDraft(named name: String) -> ScheduleDraft? {
        guard let task else { return nil }
        let timing: ScheduleSettings.Timing
        if let cron {
            timing = .cron(cron, timeZone: zone ?? "UTC")
        } else if let interval {
            timing = .interval(interval)
        } else {
            return nil
        }
        return ScheduleDraft(
            name: name, timing: timing, jitter: UInt32(jitter ?? 0), overlap: overlap ?? .skip,
            catchUp: catchUp ?? .none, isPaused: isPaused ?? false, task: task, inherited: inherited)
    }
}
