public import ApusPrimitives
public import ApusViews

/// The outcome of a change to the cluster's settings.
public enum SettingsOutcome: Sendable, Hashable {
    /// The change is in effect: every node either uses the new settings, or cannot accept or start tasks until it has
    /// received them.
    case applied(ClusterSettings)
    /// The change is not allowed (HTTP 409).
    case rejected(SettingsRejection)
    /// The change is not possible in the current state of the cluster (HTTP 409).
    case conflict(SettingsConflict)
    /// Nothing was changed, for the given reason (HTTP 503).
    case unavailable(String)
    /// The change is not confirmed on all nodes, for the given reason, but may still take effect (HTTP 503).
    case unconfirmed(String)
}

/// A state of the cluster that prevents a valid settings change.
public enum SettingsConflict: Sendable, Hashable {
    /// This member runs a version that does not support SQS queues, access keys or limits per key.
    case memberTooOld(NodeName)
    /// The change adds or removes the limits per key of this queue, which has unfinished tasks. Those tasks were
    /// placed on nodes under the previous setting.
    case queueHasTasks(String)
    /// A schedule or subscription (`source`) would submit tasks with a fairness key to a queue with limits per key.
    case keyedTaskSource(source: String, queue: String)
    /// The change sets limits per key for the queue of webhook deliveries.
    case webhookQueue

    public var message: String {
        switch self {
        case .memberTooOld(let node):
            "\(node) runs an older version that does not support this setting; upgrade it first"
        case .queueHasTasks(let queue):
            "per_key can be added or removed only while queue \"\(queue)\" has no unfinished tasks, and added only while it has no dead letters; "
                + "wait, cancel or purge them, or use a new queue (existing limits can be changed at any time)"
        case .webhookQueue:
            "per_key cannot limit webhook deliveries; set concurrency or rate_limit for the whole queue instead"
        case .keyedTaskSource(let source, let queue):
            "\(source) cannot submit tasks with a fairness_key to queue \"\(queue)\" while it has per_key limits; "
                + "remove the fairness_key or use another queue"
        }
    }
}
