public enum CancelOutcome: Sendable, Hashable {
    /// The task was cancelled and will not run.
    case cancelled(TaskSnapshot)
    /// The task is running, and its executor was instructed to stop it.
    case requested(TaskSnapshot)
    /// The task had already finished (HTTP 409).
    case finished(TaskSnapshot)
}
