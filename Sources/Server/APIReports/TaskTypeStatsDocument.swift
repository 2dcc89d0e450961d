import ApusPrimitives
public import ApusService

/// The per-type statistics that clients decode from the response of `GET /api/task-types`.
public struct TaskTypeStatsDocument: Hashable, Sendable, Decodable {
    public struct Entry: Hashable, Sendable, Decodable {
        public var name: String
        /// The number of running attempts. Nil if the node does not report this field.
        public var running: Int?
        public var recent: Recent?
    }

    public var types: [Entry]

    enum CodingKeys: String, CodingKey { case types = "task_types" }

    /// The task type's statistics for the last minute. The period is shorter if the nodes started less than a minute
    /// ago.
    public struct Recent: ResponseDocument {
        @Field("seconds", "Length of the measurement window, in seconds.") public var seconds: Double
        @Field("completion_rate", "Attempts completed per second.") public var completionRate: Double
        @Field("failure_rate") public var failureRate: Double
        @Field("wait", "Seconds that tasks waited for their first attempt.")
        public var wait: QueueDocument.Recent.DurationStats
        @Field("run", "Run time of completed and failed attempts, in seconds.")
        public var run: QueueDocument.Recent.DurationStats

        public init() {}

        init(_ stats: TypeStats) {
            seconds = stats.span.secondsValue
            completionRate = seconds > 0 ? Double(stats.completed) / seconds : 0
            failureRate = seconds > 0 ? Double(stats.failed) / seconds : 0
            wait = QueueDocument.Recent.DurationStats(stats.waits)
            run = QueueDocument.Recent.DurationStats(stats.runs)
        }
    }
}
