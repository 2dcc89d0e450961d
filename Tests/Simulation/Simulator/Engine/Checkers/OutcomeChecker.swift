import ApusPrimitives
import ApusTaskLedger

/// Checks that a task's outcome could have come about.
struct OutcomeChecker {
    let exemptions: Exemptions

    private var world: World { exemptions.world }
    private var groundTruth: GroundTruth { exemptions.groundTruth }
    private var submissions: Submissions { exemptions.submissions }

    /// Checks that an outcome follows from what the handlers did, or from the task's options.
    func checkOutcomeIsPossible(for id: TaskID, outcome: ReportedOutcome) -> Violation? {
        guard let known = submissions[id], !exemptions.isExemptFromChecks(id) else { return nil }
        let runs = world.observations.runs(of: id).filter { $0.token.run == outcome.run }
        let isPossible: Bool
        switch outcome.status {
        case .completed:
            isPossible = runs.contains { $0.end == .completed }
        case .failed:
            switch outcome.failure {
            case "scripted":
                isPossible =
                    runs.contains { if case .failed? = $0.end { true } else { false } }
                    && (known.task.script.outcome == .failsPermanently
                        || mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count))
            case "timeout": isPossible = mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count)
            case "interrupted": isPossible = known.task.spec.delivery == .atMostOnce
            // This failure means that the result could not be stored. It occurs only while a disk rejects writes and no
            // other node is reachable.
            case "result_not_kept":
                isPossible =
                    runs.contains { $0.end == .completed }
                    && mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count)
                    && groundTruth.machines.contains { $0.activeDiskFaults > 0 || $0.lastDiskFaultEnd != nil }
            case "dependency_failed": isPossible = runs.isEmpty && known.task.spec.dependencies.onFailure == .fail
            // Require only three observed handler runs, although a task needs `Limits.poisonInterruptions`
            // interruptions to fail as poison. The cluster also counts an attempt as interrupted if the process exits
            // just as that attempt starts or ends.
            case "poison": isPossible = runs.count >= 3
            default: isPossible = false
            }
        case .cancelled:
            isPossible =
                submissions.isCancelRequested(known)
                || known.task.spec.dependencies.onFailure == .cancel && runs.isEmpty
        case .expired: isPossible = known.task.spec.expiry != nil
        case .scheduled, .blocked, .pending, .processing: isPossible = false
        }
        guard !isPossible else { return nil }
        let ends = runs.map { "\($0.token): \($0.end.map { "\($0)" } ?? "runs")" }
        return Violation(
            .impossibleOutcome,
            "\(id) (\(known.task.style.rawValue)) was reported as \(outcome), but its handler runs are \(ends)",
            at: world.now)
    }

    /// Returns whether the task may have used all its retries, given the number of attempts that started. Always true
    /// for a task for external workers, because a lease can time out although the worker never received it.
    private func mayHaveNoRetryLeft(_ spec: TaskSpec, attemptCount runs: Int) -> Bool {
        spec.type == SimulatedWorkers.taskType || runs > (spec.delivery == .atMostOnce ? 0 : Int(spec.retry.maxRetries))
    }
}
