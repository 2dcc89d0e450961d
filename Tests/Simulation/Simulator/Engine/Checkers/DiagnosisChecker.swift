import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks a task's reported history, and the explanation of why it waits.
struct DiagnosisChecker {
    let exemptions: Exemptions

    private var world: World { exemptions.world }
    private var groundTruth: GroundTruth { exemptions.groundTruth }
    private var submissions: Submissions { exemptions.submissions }

    /// Checks that a task's history begins with the acceptance, has ascending run numbers, and lists no attempt twice.
    func checkDiagnosis(_ diagnosis: TaskDiagnosis, of id: TaskID, fromNode node: Int, requestedAt: Instant)
        -> Violation?
    {
        if exemptions.isExemptFromChecks(id) { return nil }
        var leases: Set<FencingToken?> = []
        var run: UInt32 = 1
        for (number, transition) in diagnosis.transitions.enumerated() {
            let isFirst = number == 0
            let isDuplicateLease = transition.kind == .leased && !leases.insert(transition.token).inserted
            if (transition.kind == .accepted) != isFirst || transition.run < run || isDuplicateLease {
                let kinds = diagnosis.transitions.map { "\($0.kind) \($0.run)/\($0.attempt ?? 0)" }
                return Violation(
                    .impossibleOutcome, "node \(node) returned an impossible history for \(id): \(kinds)", at: world.now
                )
            }
            run = transition.run
        }
        if let problem = problemWithReportedBlockers(in: diagnosis)
            ?? AttemptNumberChecker.problem(in: diagnosis.transitions, runs: world.observations.runs(of: id))
            ?? (groundTruth.wasMemoryCritical ? nil : LogChecker.problem(in: diagnosis))
        {
            return Violation(
                .impossibleOutcome, "node \(node) returned a wrong diagnosis for \(id): \(problem)", at: world.now)
        }
        return submissions.checkReportedState(
            id, run: diagnosis.task.run, isCommitted: diagnosis.task.status.isFinal,
            priority: diagnosis.task.spec.priority,
            requestedAt: requestedAt, at: world.now)
    }

    /// Checks the tasks that a diagnosis names as blocking a waiting task. Each blocking task must appear in both
    /// `blockers` and `detail`, and must be related to the waiting task. Returns a description of the problem, or nil
    /// if there is none.
    private func problemWithReportedBlockers(in diagnosis: TaskDiagnosis) -> String? {
        let (task, explanation) = (diagnosis.task, diagnosis.explanation)
        switch explanation.reason {
        case .order where explanation.ahead != 0:
            guard let head = explanation.blockers.first?.id, head != task.id, explanation.blockers.count == 1 else {
                return "it names no other task as the head of the ordering key"
            }
            if let known = submissions[head], let key = known.task.spec.orderingKey, key != task.spec.orderingKey {
                return "\(head) has the ordering key \(key)"
            }
        case .dependencies:
            guard !explanation.waitsFor.isEmpty else { return nil }
            if explanation.blockers.isEmpty { return "it names no dependency" }
        case .queuePaused, .rateLimit, .concurrency, .typeLimit, .breakerOpen:
            return explanation.blockers.map(\.name) == [explanation.reason.rawValue]
                ? nil : "it does not name the limit"
        default: return nil
        }
        return explanation.blockers.first.flatMap {
            explanation.detail.contains($0.text) ? nil : "the detail omits \($0.text)"
        }
    }
}
