import ApusPrimitives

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

    /// Statistics for the last minute, or since the nodes started if that was more recent.
    public struct Recent: EncodedDocument {
        public var seconds: Double
        /// Attempts completed per second.
        public var completionRate: Double
        public var failureRate: Double
        /// The time that tasks waited for their first attempt.
        public var wait: QueueDocument.Recent.DurationStats
        /// The run time of attempts that completed or failed.
        public var run: QueueDocument.Recent.DurationStats

        enum CodingKeys: String, CodingKey {
            case seconds
            case completionRate = "completion_rate"
            case failureRate = "failure_rate"
            case wait, run
        }

        init(_ stats: TypeStats) {
            seconds = stats.span.secondsValue
            completionRate = seconds > 0 ? Double(stats.completed) / seconds : 0
            failureRate = seconds > 0 ? Double(stats.failed) / seconds : 0
            wait = QueueDocument.Recent.DurationStats(stats.waits)
            run = QueueDocument.Recent.DurationStats(stats.runs)
        }
    }
}
