import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Admits the submissions of running tasks beyond the limits on a backlog. See `CallerLease`.
extension NodeContext {
    /// Returns the running task that made the current request, or nil if its owner does not confirm the lease.
    func verifiedCaller() async -> TaskID? {
        guard let lease = CallerLease.current,
            await NodeWorkerService(node: self).reportProgress(AttemptUpdate(attempt: lease.attempt), for: lease)
                == .recorded
        else { return nil }
        return lease.attempt.id
    }

    /// Submits the tasks again that were rejected for lack of capacity, if a running task needs them.
    func admittingContinuations(
        among specs: [TaskSpec], outcomes: [SubmissionOutcome], submit: ([TaskSpec]) async -> [SubmissionOutcome]
    ) async -> [SubmissionOutcome] {
        let rejected = outcomes.indices.filter {
            if case .rejected(let rejection) = outcomes[$0] { rejection.isForBacklog } else { false }
        }
        guard !rejected.isEmpty, let caller = await verifiedCaller() else { return outcomes }
        var (continuations, outcomes) = (rejected.map { specs[$0] }, outcomes)
        for index in continuations.indices { continuations[index].addedBy = caller }
        for (index, outcome) in zip(rejected, await submit(continuations)) { outcomes[index] = outcome }
        return outcomes
    }
}

extension SubmissionRejection {
    var isForBacklog: Bool {
        switch self {
        case .full, .queueFull: true
        default: false
        }
    }
}
