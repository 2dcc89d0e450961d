import ApusTaskLedger
import ApusViews

extension ClusterSettings {
    var queuesWithKeyLimits: Set<String> { Set(queues.filter { !$0.perKey.isEmpty }.map(\.name)) }
}

extension NodeContext {
    /// Returns whether the task has a fairness key, and its queue has limits per key.
    func hasKeyLimits(_ spec: TaskSpec) -> Bool {
        spec.fairnessKey != nil && settings?.queueSettings(named: spec.queue).perKey.isEmpty == false
    }
}
