public import Foundation

extension Client {
    /// Creates or updates a schedule, which makes the cluster submit a task periodically.
    ///
    /// Repeating the call with the same arguments has no effect, so a program can call it on every start.
    ///
    ///     try await client.schedule("nightly", .cron("0 3 * * *", in: "Europe/Zurich"), Report())
    ///
    /// - Parameters:
    ///   - name: The name of the schedule. It may contain lowercase letters, digits, `.`, `_` and `-`.
    ///   - times: When the schedule fires.
    ///   - parameters: The task to submit.
    ///   - options: Options for each task. Start times, idempotency keys and dependencies are not allowed, because each
    ///     run is a separate task. `orderingKey` and `unique` must be set here: they are not inherited from the type.
    ///   - overlap: What to do if the task of an earlier run is still unfinished.
    ///   - catchUp: Which missed runs to make up, for example after an outage.
    ///   - jitter: The maximum random delay added to each task.
    ///   - isPaused: Whether the schedule is paused. Pass `nil` to keep its current state.
    @discardableResult
    public func schedule<Parameters: TaskParameters>(
        _ name: String, _ times: Schedule.Times, _ parameters: Parameters, options: TaskOptions = TaskOptions(),
        overlap: Schedule.Overlap = .skip, catchUp: Schedule.CatchUp = .none, jitter: Duration = .zero,
        isPaused: Bool? = nil
    ) async throws -> Schedule {
        // Send the current paused state if the caller gave none. Without the `paused` field, the cluster would resume a
        // paused schedule.
        let paused = if let isPaused { isPaused } else { try await schedule(name)?.isPaused ?? false }
        let body = ScheduleRequestBody(
            times: times, jitter: jitter.seconds, overlap: overlap, catchUp: catchUp, paused: paused,
            task: Submission(parameters, options.merging(defaults: Parameters.options.applicableToSchedule)))
        let request = ClusterRequest(
            "PUT", try Schedule.urlPath(forName: name),
            try encodingTasks(in: JSON.encode(body, hasTextDates: Parameters.hasTextDates)),
            headers: DeclaredTypes.header(declaring: DeclaredTypes.taskTypes(in: parameters)))
        return try JSON.decode(Schedule.self, from: try await send(request))
    }

    /// Returns the schedule with this name, or `nil` if it does not exist.
    public func schedule(_ name: String) async throws -> Schedule? {
        do {
            return try JSON.decode(
                Schedule.self, from: try await call("GET", Schedule.urlPath(forName: name)))
        } catch let error as Refused where error.status == 404 {
            return nil
        }
    }

    /// Returns all schedules in the cluster, sorted by name.
    public func schedules() async throws -> [Schedule] {
        struct ListResponse: Decodable { var schedules: [Schedule] }
        return try JSON.decode(
            ListResponse.self, from: try await call("GET", "/api/schedules")
        ).schedules
    }

    /// Deletes a schedule if it exists. Tasks that it has already submitted are not affected.
    public func removeSchedule(_ name: String) async throws {
        do { _ = try await call("DELETE", Schedule.urlPath(forName: name)) } catch let error as Refused
            where error.status == 404
        {}
    }
}

extension Client {
    /// A schedule as reported by the cluster.
    public struct Schedule: Decodable, Sendable {
        /// When a schedule fires.
        public enum Times: Hashable, Sendable {
            /// A cron expression (`minute hour day month weekday`, optionally preceded by seconds), evaluated in a time
            /// zone such as `Europe/Zurich`.
            case cron(String, in: String = "UTC")
            /// A fixed interval of at least one second, counted from the last change to the schedule.
            case every(Duration)
        }

        /// What to do when a schedule fires while the task of an earlier run is still unfinished.
        public enum Overlap: String, Codable, Sendable {
            /// Skip the new run.
            case skip
            /// Run the new task after the earlier one finishes.
            case queue
            /// Cancel the earlier task and run the new one.
            case replace
        }

        /// Which missed runs to make up. A run counts as missed when it is more than a minute late.
        public enum CatchUp: String, Codable, Sendable {
            /// Skip all missed runs.
            case none
            /// Make up only the most recent missed run.
            case one
            /// Make up as many as 100 missed runs from the last 7 days.
            case all
        }

        private struct TaskTemplate: Decodable {
            var type: String
            private enum CodingKeys: String, CodingKey { case type = "task_type" }
        }

        /// The name of the schedule.
        public let name: String
        /// When the schedule fires.
        public let times: Times
        /// Whether the schedule is paused.
        public let isPaused: Bool
        /// The type of the tasks that the schedule submits.
        public let taskType: String
        /// The next times at which the schedule fires.
        public let next: [Date]
        /// The reason why the schedule cannot fire, or `nil` if it is working.
        public let problem: String?

        private enum CodingKeys: String, CodingKey {
            case name, cron, interval, paused, task, next, problem
            case timeZone = "time_zone"
        }

        /// Decodes a schedule from a response of the HTTP API.
        public init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            name = try container.decode(String.self, forKey: .name)
            if let cron = try container.decodeIfPresent(String.self, forKey: .cron) {
                times = .cron(cron, in: try container.decodeIfPresent(String.self, forKey: .timeZone) ?? "UTC")
            } else {
                times = .every(.seconds(try container.decode(Double.self, forKey: .interval)))
            }
            isPaused = try container.decode(Bool.self, forKey: .paused)
            taskType = try container.decode(TaskTemplate.self, forKey: .task).type
            next = try container.decode([Date].self, forKey: .next)
            problem = try container.decodeIfPresent(String.self, forKey: .problem)
        }

        fileprivate static func urlPath(forName name: String) throws -> String {
            "/api/schedules/\(try Client.escapedPathSegment(name))"
        }
    }
}

/// The request body of `PUT /api/schedules/{schedule}`.
private struct ScheduleRequestBody<Parameters: TaskParameters>: Encodable {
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
