import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusViews

/// Forwards the progress and checkpoints of running handlers to the owners of their tasks.
extension AttemptRunner {
    func makeProgressReporter(for attempt: AttemptID) -> AttemptReporter {
        AttemptReporter(
            progress: { [self] fraction, note in
                let progress = TaskProgress(fraction, note, at: node.timestamp)
                node.scheduler.execute {
                    self.onLoop { if $0.isRunning(attempt) { $0.progress[attempt] = progress } }
                }
            },
            save: { [node] checkpoint in
                guard checkpoint.count <= Limits.checkpointBytes else {
                    throw HandlerError(
                        type: "checkpoint_too_large",
                        message:
                            "a checkpoint must be at most \(Limits.checkpointBytes) bytes, got \(checkpoint.count)",
                        isRetryable: false)
                }
                let update = AttemptUpdate(attempt: attempt, checkpoint: checkpoint)
                switch await NodeWorkerService(node: node).reportProgress(update, for: node.identity) {
                case .recorded: return
                case .stop: throw CancellationError()
                case nil:
                    throw HandlerError(
                        type: "checkpoint_not_saved", message: "cannot reach the node that owns the task",
                        isRetryable: true)
                }
            })
    }

    /// Sends the latest progress of each attempt to its owner. Called at most twice per second.
    func sendProgress(toOwnersIn view: View) {
        guard !progress.isEmpty else { return }
        for attempt in progress.keys.indexSorted(by: { ($0.id, $0.token) < ($1.id, $1.token) }) {
            guard isRunning(attempt), let name = view.ledger(attempt.ledger)?.primary.name,
                let owner = node.nodeID(named: name)
            else { continue }
            let update = AttemptUpdate(attempt: attempt, progress: progress[attempt])
            node.rpc.call(
                .reportProgress, ProgressRequest(holder: node.identity, update: update), at: owner,
                within: Limits.reportInterval
            ) {
                _ in
            }
        }
        progress = [:]
    }
}
