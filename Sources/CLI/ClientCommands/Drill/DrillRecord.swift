import ApusAPIModel
import ApusPrimitives

/// Everything that a drill has observed as a client. All times, including those reported by nodes, come from this
/// machine's clock.
struct DrillRecord: Sendable {
    struct Fault: Hashable, Sendable {
        var node: String
        var at: Timestamp
        /// When the node was restarted or resumed. Nil if it is still down.
        var recoveredAt: Timestamp?
        var isKill: Bool
        /// Tasks submitted to the node just before the kill, so that it has work to fail over.
        var burst: [TaskID] = []
        /// Highest-priority tasks submitted right before the kill, to measure the failover time. Their priority lets
        /// them skip the backlog on the node that takes over, so the measurement excludes time spent waiting in the
        /// queue.
        var probes: [TaskID] = []
        /// When another node took over the killed node's tasks. Nil if no failover was needed or observed.
        var failoverAt: Timestamp?
    }

    /// A task's outcome as reported by one node. All outcomes of the same task must be equal.
    struct Outcome: Hashable, Sendable {
        var status: String
        var attempt: UInt32
        var worker: String?
        var finishedAt: Timestamp?

        init(_ task: TaskDocument) {
            status = task.status
            attempt = task.attempt
            worker = task.worker
            finishedAt = task.finishedAt
        }
    }

    struct Task: Sendable {
        var acceptedAt: Timestamp
        /// The most recently fetched state of the task, which stays fixed once the task has finished. Nil if the task
        /// has not been fetched yet.
        var document: TaskDocument?
        /// All distinct outcomes that nodes have reported for the task.
        var outcomes: Set<Outcome> = []

        mutating func recordPolledState(_ document: TaskDocument) {
            if isFinalStatus(document.status) { outcomes.insert(Outcome(document)) }
            let discarded = max(self.document?.duplicatesDiscarded ?? 0, document.duplicatesDiscarded)
            if self.document.map({ !isFinalStatus($0.status) }) ?? true { self.document = document }
            self.document?.duplicatesDiscarded = discarded
        }
    }

    var tasks: [TaskID: Task] = [:]
    /// Submissions rejected with 503 or 507, which were definitely not accepted.
    var rejected = 0
    /// Submissions that may or may not have been accepted: the connection broke, the request timed out, or the status
    /// was 504.
    var indeterminate = 0
    /// Submissions that could not connect to the node.
    var connectionFailures = 0
    var faults: [Fault] = []
    /// The names of nodes that exited without being killed, once per exit.
    var unexpectedExits: [String] = []
    /// The nodes on which each task's handler ran, in the order in which the runs started.
    var runs: [TaskID: [String]] = [:]

    var unfinished: [TaskID] { tasks.filter { $0.value.outcomes.isEmpty }.map(\.key) }

    mutating func recordAccepted(_ ids: some Sequence<TaskID>, at time: Timestamp) {
        for id in ids { tasks[id] = Task(acceptedAt: time) }
    }

    /// Parses the `<task> <token> <node>` lines that handlers write. Throws on a malformed line.
    mutating func parseExecutionLog(_ text: String) throws {
        for line in text.split(separator: "\n") {
            let words = line.split(separator: " ")
            guard words.count == 3, let id = TaskID(String(words[0])) else {
                throw CommandFailure(
                    "invalid line in the drill's execution log: `\(truncateText(String(line), to: 100))`")
            }
            runs[id, default: []].append(String(words[2]))
        }
    }
}
