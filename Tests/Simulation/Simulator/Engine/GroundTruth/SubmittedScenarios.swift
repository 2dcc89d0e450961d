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

    /// A client's request to complete a waiting task or to send a signal. Each completion for the same target has a
    /// value of a different size, so that the checker can identify which one took effect.
    struct Completion {
        let target: Target
        /// The size of the value in bytes. Nil if the client fails the task.
        let bytes: Int?
        /// The task and final status that the response reported. Nil until such a response has arrived.
        var reportedEnd: (task: TaskID, status: TaskStatus)?
        /// Whether the cluster's response reported that this completion request took effect. Nil until there is a
        /// conclusive response.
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
    /// The retries and cancellations that were requested for each workflow. Never iterated, because dictionary order is
    /// not deterministic.
    var workflows: [TaskID: Workflow] = [:]
    /// The time at which each workflow was first sent, by workflow name. Never iterated, because dictionary order is
    /// not deterministic.
    var sentAt: [String: Instant] = [:]

    static func makeResultValue(byteCount bytes: Int) -> [UInt8] { Array(repeating: UInt8(ascii: "7"), count: bytes) }
}
