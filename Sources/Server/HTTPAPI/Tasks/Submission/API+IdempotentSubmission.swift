import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Recognizes a repeated submission that has the same idempotency key and meaning as the original but different bytes,
/// such as reordered JSON fields or an explicit default value.
///
/// The node that stores an idempotency key compares only digests of the request bytes, because stored keys and older
/// nodes have nothing else. After a key conflict, this node therefore looks up the existing task. If that task is
/// equivalent, this node resubmits the request with that task's digest. The conflict is returned to the client if
/// equivalence cannot be established:
///
/// - The existing task is no longer stored, was retried manually, or has merged other submissions.
/// - The request has an absolute time, which a task stores only as an offset from its submission.
/// - The request has an API token but names a different submitter, so the task's real submitter is unknown.
extension API {
    /// The maximum number of concurrent task lookups.
    private static let concurrentLookups = 8

    /// Submits tasks, and resolves idempotency key conflicts that are caused only by formatting differences.
    ///
    /// - Parameter body: The body of the request that contains the tasks.
    func submitTasks(_ specs: [TaskSpec], requestBody body: [UInt8]) async -> [SubmissionOutcome] {
        var outcomes = await service.submission.submit(specs)
        var conflicts: [(place: Int, task: TaskID)] = []
        for case (let place, .rejected(.keyConflict(let id))) in outcomes.enumerated() { conflicts.append((place, id)) }
        guard !conflicts.isEmpty, outcomes.count == specs.count else { return outcomes }
        let hasAbsoluteTimes = ["\"run_at\"", "\"expires_at\""].contains { body.firstRange(of: Array($0.utf8)) != nil }
        conflicts.removeAll { place, _ in
            let spec = specs[place]
            return hasAbsoluteTimes && (spec.delay > 0 || spec.expiry != nil)
                || caller.map { $0.token.name != spec.submittedBy } == true
        }
        let repeats = await equivalentSubmissions(among: conflicts, of: specs)
        guard !repeats.isEmpty else { return outcomes }
        for (entry, outcome) in zip(repeats, await service.submission.resubmit(repeats.map(\.spec))) {
            outcomes[entry.place] = outcome
        }
        return outcomes
    }

    /// Returns the submissions whose idempotency key conflicts with an existing task, but that describe the same task.
    /// Each returned spec is given the existing task's request digest, so that resubmitting it counts as a repeat
    /// instead of a conflict.
    private func equivalentSubmissions(
        among conflicts: [(place: Int, task: TaskID)], of specs: [TaskSpec]
    ) async -> [(place: Int, spec: TaskSpec)] {
        var repeats: [(place: Int, spec: TaskSpec)] = []
        for start in stride(from: 0, to: conflicts.count, by: Self.concurrentLookups) {
            let found = await withTaskGroup(of: (Int, TaskLookup).self) { [service] group in
                for (place, id) in conflicts[start...].prefix(Self.concurrentLookups) {
                    group.addTask { (place, await service.tasks.task(id, wait: nil)) }
                }
                return await group.reduce(into: [(Int, TaskLookup)]()) { $0.append($1) }
            }
            for case (let place, .found(let task)) in found
            where task.run == 1 && specs[place].isEquivalent(to: task.spec) {
                var spec = specs[place]
                spec.idempotency = task.spec.idempotency
                repeats.append((place, spec))
            }
            // Stop looking up tasks once an owner node is unreachable. Otherwise, each remaining task on that node
            // would add another delay to the request.
            if found.contains(where: { if case .unavailable = $0.1 { true } else { false } }) { break }
        }
        return repeats.indexSorted { $0.place < $1.place }
    }
}

extension TaskSpec {
    /// Returns whether both specs describe the same task, ignoring JSON formatting and trace context.
    func isEquivalent(to other: TaskSpec) -> Bool {
        guard normalized == other.normalized else { return false }
        return payload == other.payload
            || CanonicalJSON.canonicalize(payload).map { $0 == CanonicalJSON.canonicalize(other.payload) } == true
    }

    /// A copy of the spec for comparisons. It omits the payload and the request digest, which depend on JSON
    /// formatting, and the trace context, which changes on each client retry.
    private var normalized: TaskSpec {
        var spec = self
        spec.payload = []
        (spec.isRoutedByFairnessKey, spec.hasPastStartTime) = (false, false)
        spec.idempotency?.body = BodyDigest(high: 0, low: 0)
        spec.metadata = metadata.filter { $0.key != "traceparent" }.indexSorted { $0.key < $1.key }
        return spec
    }
}
