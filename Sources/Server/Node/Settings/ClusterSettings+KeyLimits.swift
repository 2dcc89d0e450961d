import ApusPrimitives
import ApusTaskLedger
import ApusViews

extension ClusterSettings {
    var queuesWithKeyLimits: Set<String> { Set(queues.filter { !$0.perKey.isEmpty }.map(\.name)) }

    /// Returns whether the task has a fairness key, and its queue has limits per key.
    func hasKeyLimits(_ spec: TaskSpec) -> Bool {
        spec.fairnessKey != nil && !queueSettings(named: spec.queue).perKey.isEmpty
    }

    /// Returns a number that differs after any change of the scope of these tasks' idempotency keys, or nil if no setting
    /// affects their scope. See `IdempotencyScopes.swift`.
    func idempotencyScopeVersion(of specs: some Sequence<TaskSpec>) -> UInt64? {
        var version: UInt64?
        for spec in specs where spec.hasChangeableIdempotencyScope {
            let time = UInt64(clamping: idempotencyScopeChanges[spec.queue]?.milliseconds ?? 0)
            version = ((version ?? 0) &+ time << 1 &+ (hasKeyLimits(spec) ? 1 : 0)) &* 0x100_0000_01B3
        }
        return version
    }
}

extension TaskSpec {
    var hasChangeableIdempotencyScope: Bool { fairnessKey != nil && orderingKey == nil && idempotency != nil }
}

extension NodeContext {
    /// Returns whether the scope of the task's idempotency key has changed since the cluster had `earlier` as its settings.
    func hasIdempotencyScopeChanged(of spec: TaskSpec, since earlier: ClusterSettings) -> Bool {
        guard let version = earlier.idempotencyScopeVersion(of: CollectionOfOne(spec)), let settings else {
            return false
        }
        return settings.idempotencyScopeVersion(of: CollectionOfOne(spec)) != version
    }
}
