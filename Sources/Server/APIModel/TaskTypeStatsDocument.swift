import ApusPrimitives

/// What clients read of `GET /api/task-types`: the figures of each type.
public struct TaskTypeStatsDocument: Hashable, Sendable, Decodable {
    public struct Entry: Hashable, Sendable, Decodable {
        public var name: String
        /// Nil: no node tells.
        public var running: Int?
        public var recent: Recent?
    }

    public var types: [Entry]

    enum CodingKeys: String, CodingKey { case types = "task_types" }

    /// What was measured in the last minute, or since the nodes began.
    public struct Recent: EncodedDocument {
        public var seconds: Double
        /// Attempts a second.
        public var completionRate: Double
        public var failureRate: Double
        /// Until the first start.
        public var wait: QueueDocument.Recent.DurationStats
        /// Of attempts that have completed or failed.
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
