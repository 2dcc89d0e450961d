import ApusAPIModel
import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses the body of `PUT /api/schedules/{schedule}` into a draft, or reports all its validation errors. The node
/// checks later whether the time zone exists, because the node has the time zone files.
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
            try parser.reader.parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
        guard let draft = parser.makeDraft(named: name), parser.reader.errors.isEmpty else {
            throw Problem.invalid(parser.reader.errors, in: "schedule")
        }
        return draft
    }

    private mutating func readBody() throws(JSONError) {
        guard try reader.expectRootObject(describedAs: "an object with \"task\" and either \"cron\" or \"interval\"")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            try readValue(of: key, fieldPointer)
        }
        validateFieldCombinations()
    }

    private mutating func readValue(of key: String, _ fieldPointer: String) throws(JSONError) {
        switch key {
        case "cron":
            guard let text = try reader.readString(fieldPointer, "a cron expression") else { return }
            do throws(ScheduleError) {
                _ = try CronExpression(text)
                cron = text
            } catch {
                reader.reportError(fieldPointer, error.description)
            }
        case "interval":
            guard let value = try reader.readDuration(fieldPointer, upTo: Int(Limits.longestInterval / 1000)) else {
                return
            }
            guard value >= UInt64(Limits.scheduleInterval) else {
                return reader.reportError(fieldPointer, "must be at least \(Limits.scheduleInterval / 1000) second")
            }
            interval = value
        case "time_zone":
            guard let name = try reader.readString(fieldPointer, "a time zone name") else { return }
            guard TimeZoneRules.isValidZoneName(name) else {
                return reader.reportError(
                    fieldPointer, "must be a time zone name such as \"Europe/Zurich\" or \"UTC\", got \(quoted(name))")
            }
            zone = name
        case "jitter": jitter = try reader.readDuration(fieldPointer, upTo: Int(Limits.scheduleJitter / 1000))
        case "overlap": overlap = try reader.readEnumCase(fieldPointer, \.name)
        case "catch_up": catchUp = try reader.readEnumCase(fieldPointer, \.name)
        case "paused": isPaused = try reader.readBool(fieldPointer)
        default: try readTask(fieldPointer)
        }
    }

    private mutating func readTask(_ fieldPointer: String) throws(JSONError) {
        let (outcome, inherited) = try SubmissionParser.parse(
            scheduled: &reader.parser, now: now, settings: settings)
        switch outcome {
        case .invalid(let items):
            for item in items { reader.reportError(fieldPointer + item.pointer, item.detail) }
        case .spec(let spec):
            guard spec.payload.count <= Limits.scheduledPayloadBytes else {
                return reader.reportError(
                    fieldPointer + "/payload",
                    "must be at most \(Limits.scheduledPayloadBytes) bytes in a schedule, got \(spec.payload.count)")
            }
            task = spec
            self.inherited = inherited
        }
    }

    private mutating func validateFieldCombinations() {
        func hasError(_ field: String) -> Bool { reader.errors.contains { $0.pointer.hasPrefix("/\(field)") } }
        if cron != nil, interval != nil {
            reader.reportError("/interval", "cannot be combined with \"cron\"")
        } else if cron == nil, interval == nil, !hasError("cron"), !hasError("interval") {
            reader.reportError("/cron", "is required unless \"interval\" is set")
        }
        if zone != nil, interval != nil, cron == nil {
            reader.reportError("/time_zone", "applies only to \"cron\", not to \"interval\"")
        }
        if task == nil, !hasError("task") { reader.reportError("/task", "is required") }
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
