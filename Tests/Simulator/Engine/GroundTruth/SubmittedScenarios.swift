import ApusPrimitives
import ApusTaskLedger

/// The record of the requests that `ScenarioClients` sent, and of the responses.
struct SubmittedScenarios {
    /// A submission with a unique key.
    struct Request {
        let spec: TaskSpec
        let sentAt: Instant
        /// The task IDs that the responses to this request returned.
        var tasks: [TaskID] = []
        var acceptedAt: Instant?
        var isRejected = false
    }

    enum Target: Hashable {
        case task(TaskID)
        case signal(String)
    }

    /// An external completion of a waiting task or signal. The value's size distinguishes completions that have the
    /// same target.
    struct Completion {
        let target: Target
        /// The size of the value in bytes. Nil if the client fails the task.
        let bytes: Int?
        /// The task and final status that the response reported.
        var reportedEnd: (task: TaskID, status: TaskStatus)?
        /// Whether the response reported this completion as recorded. Nil if there was no such response.
        var isRecorded: Bool?
    }

    struct Workflow {
        var retriesRequested = 0
        var retriesConfirmed = 0
        var isCancelRequested = false
    }

    static let declined = "declined"

    /// The requests by the number of their scenario task. Iterated only in sorted order.
    var requests: [Int: Request] = [:]
    var completions: [Completion] = []
    /// The acknowledged tasks, workflows and steps, in the order of their acknowledgment.
    var accepted: [TaskID] = []
    /// The requests made for each workflow. Never iterated.
    var workflows: [TaskID: Workflow] = [:]
    /// The time at which each workflow was first sent, by workflow name. Never iterated.
    var sentAt: [String: Instant] = [:]

    static func makeValue(byteCount bytes: Int) -> [UInt8] { Array(repeating: UInt8(ascii: "7"), count: bytes) }
}
