import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Repeats under an idempotency key that are spelled otherwise: members in another order, or a default said aloud.
///
/// The home of a key compares digests of bytes, which stored keys and older nodes have. So after a conflict this node looks the task
/// up. If it means the same, the request is sent again with the digest of that task. It stays a conflict where that cannot be told:
///
/// - The task is not at its owner any more, was retried by hand, or has taken other requests in.
/// - The request names a time. A task keeps only how long after its submission that was.
/// - The request has a token, and names another submitter. Then nothing says whose the task is.
extension API {
    /// Tasks that are looked up at a time.
    private static let concurrentLookups = 8

    /// - Parameter body: of the request that has them.
    func submitTasks(_ specs: [TaskSpec], requestBody body: [UInt8]) async -> [SubmissionOutcome] {
        var outcomes = await service.submit(specs)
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
        for (entry, outcome) in zip(repeats, await service.submit(repeats.map(\.spec))) {
            outcomes[entry.place] = outcome
        }
        return outcomes
    }

    /// - Returns: those that mean the same as their tasks, with the digests of these.
    private func equivalentSubmissions(
        among conflicts: [(place: Int, task: TaskID)], of specs: [TaskSpec]
    ) async -> [(place: Int, spec: TaskSpec)] {
        var repeats: [(place: Int, spec: TaskSpec)] = []
        for start in stride(from: 0, to: conflicts.count, by: Self.concurrentLookups) {
            let found = await withTaskGroup(of: (Int, TaskLookup).self) { [service] group in
                for (place, id) in conflicts[start...].prefix(Self.concurrentLookups) {
                    group.addTask { (place, await service.task(id, wait: nil)) }
                }
                return await group.reduce(into: [(Int, TaskLookup)]()) { $0.append($1) }
            }
            for case (let place, .found(let task)) in found
            where task.run == 1 && specs[place].isEquivalent(to: task.spec) {
                var spec = specs[place]
                spec.idempotency = task.spec.idempotency
                repeats.append((place, spec))
            }
            // An owner that does not answer would hold up a batch once for each of its tasks.
            if found.contains(where: { if case .unavailable = $0.1 { true } else { false } }) { break }
        }
        return repeats.sorted { $0.place < $1.place }
    }
}

extension TaskSpec {
    /// Whether both ask for the same.
    func isEquivalent(to other: TaskSpec) -> Bool {
        guard normalized == other.normalized else { return false }
        return payload == other.payload
            || CanonicalJSON.canonicalize(payload).map { $0 == CanonicalJSON.canonicalize(other.payload) } == true
    }

    /// Without what depends on spelling, and without the trace, which each try of a client has anew.
    private var normalized: TaskSpec {
        var spec = self
        spec.payload = []
        spec.idempotency?.body = BodyDigest(high: 0, low: 0)
        spec.metadata = metadata.filter { $0.key != "traceparent" }.sorted { $0.key < $1.key }
        return spec
    }
}
