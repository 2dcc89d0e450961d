public import ApusPrimitives
public import ApusTaskLedger

/// Accepts tasks and workflows. A node that cannot store a submission itself forwards it to another node.
public protocol SubmissionService: Sendable {
    /// Submits tasks, each of which is accepted or rejected independently. Returns once every task is either rejected,
    /// or durable on its owner and on all secondaries in the view.
    ///
    /// - Returns: one outcome per spec, in the same order.
    func submit(_ specs: [TaskSpec]) async -> [SubmissionOutcome]

    /// Like `submit`, for tasks that the same request has already submitted. A busy node delays a request only once.
    func resubmit(_ specs: [TaskSpec]) async -> [SubmissionOutcome]

    /// Returns how a client should generate the idempotency keys of more tasks like `specs`, or nil if it should
    /// continue as before.
    func keyAdvice(after specs: [TaskSpec]) async -> KeyAdvice?

    /// Whether this node can sign webhooks, and therefore accepts tasks with a `callback_url`.
    var signsCallbacks: Bool { get }

    /// Submits a workflow atomically: either all of its tasks are accepted, or none.
    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome

    /// Returns the workflow that was accepted with this idempotency key and digest, or nil if none is known.
    func workflow(acceptedWith idempotency: TaskSpec.Idempotency?) async -> TaskID?
}

/// Advice to a client that generates idempotency keys. Following it saves a network hop, and ignoring it is harmless.
public enum KeyAdvice: Sendable, Hashable {
    /// Use keys of these shards, whose home is this node.
    case shards(Set<KeyShard>)
    /// Use random keys, so that the tasks are spread over all nodes.
    case random
}
