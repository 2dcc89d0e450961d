import ApusPrimitives
import ApusTaskLedger

/// What `ErrandClients` have sent, and what they were told.
struct SubmittedScenarios {
    /// A request with a unique key.
    struct Request {
        let spec: TaskSpec
        let sentAt: Instant
        /// The tasks that answers have named.
        var tasks: [TaskID] = []
        var acceptedAt: Instant?
        var isRejected = false
    }

    enum Target: Hashable {
        case task(TaskID)
        case signal(String)
    }

    /// The answer to a task that waits for a client. Its size tells it from the others for the same target.
    struct Completion {
        let target: Target
        /// Nil: a failure.
        let bytes: Int?
        /// How the task has ended, as the client was told.
        var reportedEnd: (task: TaskID, status: TaskStatus)?
        /// Nil: the client was not told.
        var isRecorded: Bool?
    }

    struct Workflow {
        var retriesRequested = 0
        var retriesConfirmed = 0
        var isCancelRequested = false
    }

    static let declined = "declined"

    /// By the numbers of their errands; iterated only in sorted order.
    var requests: [Int: Request] = [:]
    var completions: [Completion] = []
    /// Tasks, workflows and steps that were acknowledged, in that order.
    var accepted: [TaskID] = []
    /// Never iterated.
    var workflows: [TaskID: Workflow] = [:]
    /// When the workflow of this name was sent first. Never iterated.
    var sentAt: [String: Instant] = [:]

    static func makeValue(byteCount bytes: Int) -> [UInt8] { Array(repeating: UInt8(ascii: "7"), count: bytes) }
}
