public import ApusPrimitives

/// In a queue with limits per key, an idempotency key is unique within its task's fairness key. In other queues, it is
/// unique within the cluster. After the limits are added or removed, a repeated submission may therefore have its
/// original in the other scope.
///
/// A node therefore looks a key up in the other scope before it submits the task. A key's home serves only requests that
/// were routed under its own scopes (`KeyedRequest.scopeVersion`). Once it has answered such a lookup, it thus refuses an
/// original that is still in flight, whose node then starts again.
extension ClusterSettings {
    /// Returns whether a task that the queue accepted at `time` or later may have used the other scope.
    public func hasIdempotencyScopeChanged(ofQueue queue: String, since time: Timestamp) -> Bool {
        idempotencyScopeChanges[queue].map { $0 + Limits.idempotencyScopeMargin >= time } ?? false
    }

    mutating func recordIdempotencyScopeChange(ofQueues queues: [String], at time: Timestamp) {
        for queue in queues {
            // Each change gets a later time, because the time also identifies it.
            idempotencyScopeChanges[queue] = max(
                time, idempotencyScopeChanges[queue].map { $0 + .milliseconds(1) } ?? time)
        }
        let oldestFirst = Array(idempotencyScopeChanges).indexSorted { ($0.value, $0.key) < ($1.value, $1.key) }
        for change in oldestFirst.dropLast(Limits.configuredQueues) { idempotencyScopeChanges[change.key] = nil }
    }
}

extension Limits {
    /// Covers the differences between the nodes' clocks, and the time from recording a change until it is in effect.
    static let idempotencyScopeMargin = Duration.seconds(300)
}
