public import ApusTaskLedger

/// Leases tasks to workers, and records their progress and outcomes.
public protocol WorkerService: Sendable {
    /// Leases tasks to a worker, which is a process outside the cluster that runs them.
    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse

    /// Records the outcomes of a worker's attempts, and returns once they are committed.
    ///
    /// - Returns: one verdict per outcome, in the same order.
    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict]

    /// Records the outcomes of a worker's attempts, and leases the tasks that are ready before the outcomes are
    /// committed. If no tasks are returned, the worker should call `leaseTasks(_:)`.
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask])

    /// Returns leases that were put in no response, so that they do not count as attempts. If an owner is unreachable,
    /// the node keeps trying in the background.
    func returnUndeliveredLeases(_ leases: [WorkerLease], of request: LeaseRequest) async

    /// Records that a worker's connection has closed after a response. The worker loses the leases unless it polls again
    /// within seconds.
    func recordDisconnect(after request: LeaseRequest, holding leases: [WorkerLease])

    /// Renews leases so that they expire after `leaseDuration` without contact from the worker. The deadline of a fixed
    /// lease moves to `leaseDuration` from now.
    ///
    /// - Returns: the leases that the worker no longer holds. The change to all others is committed. Nil if that is
    ///   unknown for any lease, because its owner is unreachable.
    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]?

    /// Records the progress and the checkpoint of a worker's attempt. Returns once the update is committed.
    ///
    /// - Returns: nil if the task's owner is unreachable.
    func reportProgress(_ update: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response?

    /// Creates the task of a file that belongs to the leased task. The caller then completes it with the file's content.
    /// Returns nil if the task's owner is unreachable.
    func createFile(_ spec: TaskSpec, for lease: WorkerLease) async -> TaskFileDecision?
}
