public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger
import ApusViews

/// The response body of `GET /api/schedules`.
public struct SchedulesDocument: Hashable, Sendable, Decodable, JSONWritable {
    public var schedules: [ScheduleDocument]

    enum CodingKeys: String, CodingKey { case schedules }

    public init(_ reports: [ScheduleReport]) { schedules = reports.map(ScheduleDocument.init) }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { $0.writeMember(.schedules, schedules) }
    }
}

/// The response body of `GET /api/schedules/{schedule}`. Settable fields have the same names and formats as in the
/// `PUT` request.
public struct ScheduleDocument: Hashable, Sendable, Decodable {
    public struct Firing: ResponseDocument {
        @Field("time") public var time: Timestamp
        @Field("outcome", schema: Schemas.stringEnum(["fired", "left_out"])) public var outcome: String
        @Field("task_id", "The task submitted by this run or, for a skipped run, the task that was still unfinished.")
        public var taskID: TaskID

        public init() {}

        init(time: Timestamp, outcome: String, taskID: TaskID) {
            self.time = time
            self.outcome = outcome
            self.taskID = taskID
        }
    }

    public var name: String
    public var cron: String?
    public var timeZone: String?
    /// The time between the schedule's runs, in seconds. Nil for a cron schedule.
    public var interval: Double?
    /// The maximum random delay of each run, in seconds.
    public var jitter: Double
    public var overlap: String
    public var catchUp: String
    public var isPaused: Bool
    /// The task that the schedule submits. A null field takes the queue's default each time the schedule runs.
    public var task: SubmissionDocument
    public var version: UInt64
    public var createdAt: Timestamp
    public var changedAt: Timestamp
    public var next: [Timestamp]
    public var home: String?
    /// The schedule's most recent runs, including skipped runs, newest first.
    public var recent: [Firing]
    /// The due times of runs that could not be triggered in time, newest first. Nil in the response of a node that runs
    /// an older version.
    public var missed: [Timestamp]?
    public var problem: String?

    enum CodingKeys: String, CodingKey {
        case name, cron, interval, jitter, overlap, task, version, next, home, recent, missed, problem
        case timeZone = "time_zone"
        case catchUp = "catch_up"
        case isPaused = "paused"
        case createdAt = "created_at"
        case changedAt = "changed_at"
    }

    public init(_ report: ScheduleReport) {
        let draft = report.draft
        name = draft.name
        switch draft.timing {
        case .cron(let text, let zone): (cron, timeZone) = (text, zone)
        case .interval(let milliseconds): interval = Double(milliseconds) / 1000
        }
        jitter = Double(draft.jitter) / 1000
        overlap = draft.overlap.name
        catchUp = draft.catchUp.name
        isPaused = draft.isPaused
        task = SubmissionDocument(draft.task, inherited: draft.inherited)
        version = report.version
        createdAt = report.createdAt
        changedAt = report.changedAt
        next = report.next
        home = report.home?.rawValue
        recent = report.recent.reversed().compactMap { firing in
            switch firing.outcome {
            case .fired(let id): Firing(time: firing.time, outcome: "fired", taskID: id)
            case .skipped(let id): Firing(time: firing.time, outcome: "left_out", taskID: id)
            case .missed: nil
            }
        }
        missed = report.recent.reversed().filter { $0.outcome == .missed }.map(\.time)
        problem = report.problem
    }

    /// A `PUT` request body that recreates the schedule with its current settings.
    public var body: [UInt8] {
        var writer = JSONWriter()
        writer.writeObject(keyedBy: CodingKeys.self) { writeSettableFields(into: &$0) }
        return writer.bytes
    }

    private func writeSettableFields(into object: inout JSONObjectWriter<CodingKeys>) {
        object.writeMember(.cron, cron)
        object.writeMember(.timeZone, timeZone)
        object.writeMember(.interval, interval)
        object.writeMember(.jitter, jitter)
        object.writeMember(.overlap, overlap)
        object.writeMember(.catchUp, catchUp)
        object.writeMember(.isPaused, isPaused)
        object.writeMember(.task) { task.write(to: &$0, includingNulls: true) }
    }
}

extension ScheduleDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.name, name)
            writeSettableFields(into: &object)
            object.writeMember(.version, version)
            object.writeMember(.createdAt, createdAt)
            object.writeMember(.changedAt, changedAt)
            object.writeMember(.next, next)
            object.writeMember(.home, home)
            object.writeMember(.recent, recent)
            object.writeMember(.missed, missed ?? [])
            object.writeMember(.problem, problem)
        }
    }
}

extension Schemas {
    package static let schedule = object([
        "name": string, "cron": nullable(string), "time_zone": nullable(string), "interval": nullable(number),
        "jitter": number, "overlap": stringEnum(OverlapPolicy.allCases.map(\.name)),
        "catch_up": stringEnum(CatchUpPolicy.allCases.map(\.name)), "paused": boolean,
        "task": object(
            echoedFields.merging([
                "payload": [:],
                "max_retries": described(
                    nullable(count),
                    "The retry limit, or null if each run uses the queue's default. `retry` and `timeout` can be null for the same reason."
                ),
                "retry": nullable(retryPolicy), "timeout": nullable(number), "expires_in": nullable(number),
                "callback_url": nullable(string), "ordering_key": string,
                "unique": object(["key": string, "on_repeat": string, "until": ["type": ["string", "number"]]]),
            ]) { $1 }, optional: ["ordering_key", "unique"]),
        "version": described(count, "The schedule's version number, which increases with every change."),
        "created_at": time,
        "changed_at": described(
            time, "When the schedule was last changed. Runs that were due before then are dropped."),
        "next": described(array(time), "The upcoming run times, without jitter. Empty while the schedule is paused."),
        "home": described(nullable(string), "The node that triggers the schedule."),
        "recent": described(
            array(ScheduleDocument.Firing.schema),
            "The most recent runs, newest first, as recorded by the node that triggers the schedule (`home`)."),
        "missed": described(
            array(time),
            "Recent runs that could not be triggered in time and will not be made up, newest first."),
        "problem": described(nullable(string), "Why the next run is late, or why there is no next run."),
    ])
}
