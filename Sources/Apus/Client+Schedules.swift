public import Foundation

extension Client {
    /// Has a task submitted again and again, with no process to look after that. A schedule of this name is changed; the same one again
    /// changes nothing, so a program can say it whenever it starts.
    ///
    ///     try await client.schedule("nightly", .cron("0 3 * * *", in: "Europe/Zurich"), Report())
    ///
    /// - Parameters:
    ///   - name: lower-case letters, digits, `.`, `_` and `-`.
    ///   - options: without a time, keys and dependencies, since each firing is a task of its own.
    ///   - overlap: what becomes of a firing while the task of an earlier one is open.
    ///   - catchUp: which firings are made up for that nobody could decide about in time.
    ///   - jitter: each task starts up to so much later.
    ///   - isPaused: nil: as it is.
    @discardableResult
    public func schedule<Parameters: TaskParameters>(
        _ name: String, _ times: Schedule.Times, _ parameters: Parameters, options: TaskOptions = TaskOptions(),
        overlap: Schedule.Overlap = .skip, catchUp: Schedule.CatchUp = .none, jitter: Duration = .zero,
        isPaused: Bool? = nil
    ) async throws -> Schedule {
        // What is left out would be as in a new schedule, and so would start one that somebody has paused.
        let paused = if let isPaused { isPaused } else { try await schedule(name)?.isPaused ?? false }
        let draft = Draft(
            times: times, jitter: jitter.seconds, overlap: overlap, catchUp: catchUp, paused: paused,
            task: Submission(parameters, options.filled(by: Parameters.options.ofEachFiring)))
        let answer = try await cluster.ask(
            "PUT", Schedule.path(name), try JSON.encoder(hasTextDates: Parameters.hasTextDates).encode(draft),
            headers: Declaration.header(of: Declaration.types(in: parameters)))
        return try JSON.decoder().decode(Schedule.self, from: answer)
    }

    /// Nil: there is none of this name.
    public func schedule(_ name: String) async throws -> Schedule? {
        do {
            return try JSON.decoder().decode(Schedule.self, from: try await cluster.ask("GET", Schedule.path(name)))
        } catch let error as Refused where error.status == 404 {
            return nil
        }
    }

    /// All of the cluster, by their names.
    public func schedules() async throws -> [Schedule] {
        struct Answer: Decodable { var schedules: [Schedule] }
        return try JSON.decoder().decode(Answer.self, from: try await cluster.ask("GET", "/api/schedules")).schedules
    }

    /// Ends a schedule, if there is one of this name. Tasks that it has submitted go on.
    public func removeSchedule(_ name: String) async throws {
        do { _ = try await cluster.ask("DELETE", Schedule.path(name)) } catch let error as Refused
            where error.status == 404
        {}
    }
}

extension Client {
    /// What the cluster says of a schedule.
    public struct Schedule: Decodable, Sendable {
        /// When a schedule fires.
        public enum Times: Hashable, Sendable {
            /// `minute hour day month weekday`; of six fields the first is the second. In a time zone such as `Europe/Zurich`.
            case cron(String, in: String = "UTC")
            /// At least a second, counted from the last change of the schedule.
            case every(Duration)
        }

        /// While the task of an earlier firing is open.
        public enum Overlap: String, Codable, Sendable {
            /// The new task is left out.
            case skip
            /// It waits.
            case queue
            /// It runs, and the open one is cancelled.
            case replace
        }

        /// Firings that are over a minute late.
        public enum CatchUp: String, Codable, Sendable {
            case none
            /// The last one.
            case one
            /// Up to 100 of the last 7 days.
            case all
        }

        private struct Submitted: Decodable {
            var type: String
            private enum CodingKeys: String, CodingKey { case type = "task_type" }
        }

        public let name: String
        public let times: Times
        public let isPaused: Bool
        public let taskType: String
        /// Its next firings.
        public let next: [Date]
        /// Why it does not fire, if it should.
        public let problem: String?

        private enum CodingKeys: String, CodingKey {
            case name, cron, interval, paused, task, next, problem
            case timeZone = "time_zone"
        }

        public init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            name = try container.decode(String.self, forKey: .name)
            if let cron = try container.decodeIfPresent(String.self, forKey: .cron) {
                times = .cron(cron, in: try container.decodeIfPresent(String.self, forKey: .timeZone) ?? "UTC")
            } else {
                times = .every(.seconds(try container.decode(Double.self, forKey: .interval)))
            }
            isPaused = try container.decode(Bool.self, forKey: .paused)
            taskType = try container.decode(Submitted.self, forKey: .task).type
            next = try container.decode([Date].self, forKey: .next)
            problem = try container.decodeIfPresent(String.self, forKey: .problem)
        }

        fileprivate static func path(_ name: String) throws -> String { "/api/schedules/\(try Client.segment(name))" }
    }
}

/// Body of `PUT /api/schedules/{schedule}`.
private struct Draft<Parameters: TaskParameters>: Encodable {
    var times: Client.Schedule.Times
    var jitter: Double
    var overlap: Client.Schedule.Overlap
    var catchUp: Client.Schedule.CatchUp
    var paused: Bool
    var task: Submission<Parameters>

    private enum CodingKeys: String, CodingKey {
        case cron, interval, jitter, overlap, paused, task
        case timeZone = "time_zone"
        case catchUp = "catch_up"
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        switch times {
        case .cron(let text, let zone):
            try container.encode(text, forKey: .cron)
            try container.encode(zone, forKey: .timeZone)
        case .every(let interval): try container.encode(interval.seconds, forKey: .interval)
        }
        try container.encode(jitter, forKey: .jitter)
        try container.encode(overlap, forKey: .overlap)
        try container.encode(catchUp, forKey: .catchUp)
        try container.encode(paused, forKey: .paused)
        try container.encode(task, forKey: .task)
    }
}
