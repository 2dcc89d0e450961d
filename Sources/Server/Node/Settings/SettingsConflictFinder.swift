import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Checks the preconditions of a settings change that the settings alone do not show: the versions of the members, and
/// the tasks of a queue whose limits per key are added or removed.
///
/// A task that is submitted between this check and the change stays on the node that accepted it, which then counts it
/// separately from the key's home.
struct SettingsConflictFinder: Sendable {
    let node: NodeContext

    /// Returns the outcome with which the change must fail, or nil if it may be proposed.
    func failure(of operation: SettingsOperation) async -> SettingsOutcome? {
        guard let view = node.view else { return nil }
        if operation.needsSQSFeatureLevel, view.settings.featureLevel < Limits.sqsFeatureLevel {
            switch await node.settingsService.upgradeBlocker(for: Limits.sqsFeatureLevel, in: view) {
            case nil: break
            case .memberTooOld(let name): return .conflict(.memberTooOld(name))
            case .unresponsive(let name):
                return .unavailable("cannot check the version of \(name), because it is not responding")
            }
        }
        let before = view.settings.queuesWithKeyLimits
        guard operation.needsSQSFeatureLevel || !before.isEmpty else { return nil }
        // Dropped: the rejection of an invalid operation, because proposing the operation reports it.
        guard let next = try? view.settings.applying(operation, forViewNumber: view.number &+ 1) else { return nil }
        if let conflict = next.keyedTaskSourceConflict { return .conflict(conflict) }
        let toggled = before.symmetricDifference(next.queuesWithKeyLimits)
        guard !toggled.isEmpty else { return nil }
        let statuses = await node.fanOut.collectStatuses()
        for queue in node.reportBuilder.queueSummaries(from: statuses) where toggled.contains(queue.name) {
            // A retried dead letter stays in its ledger, where the home of its key could not count it.
            let hasDeadLetters = queue.depth[.failed] ?? 0 > 0 && !before.contains(queue.name)
            if hasDeadLetters || queue.depth.contains(where: { !$0.key.isFinal && $0.value > 0 }) {
                return .conflict(.queueHasTasks(queue.name))
            }
        }
        return statuses.missing.first.map {
            .unavailable("cannot count the tasks on \($0), because it is not responding")
        }
    }
}

extension ClusterSettings {
    fileprivate var queuesWithKeyLimits: Set<String> { Set(queues.filter { !$0.perKey.isEmpty }.map(\.name)) }

    /// The first source of tasks that have a limited key, but are stored where the key's home cannot count them: with
    /// their schedule, their message, or the task whose webhook they deliver.
    fileprivate var keyedTaskSourceConflict: SettingsConflict? {
        if !queueSettings(named: TaskSpec.deliveryQueue).perKey.isEmpty { return .webhookQueue }
        for schedule in schedules {
            // Dropped: the decoding error, because such a task is never submitted.
            guard let spec = try? TaskSpec(encoded: schedule.task),
                let queue = hasKeyLimits(spec) ? spec.queue : queueWithKeyLimits(amongStepsOf: spec)
            else { continue }
            return .keyedTaskSource(source: "schedule \(schedule.name)", queue: queue)
        }
        for subscription in subscriptions {
            guard let queue = queueWithKeyLimits(inSubmission: subscription.task) else { continue }
            return .keyedTaskSource(source: "subscription \(subscription.name)", queue: queue)
        }
        return nil
    }

    fileprivate func hasKeyLimits(_ spec: TaskSpec) -> Bool {
        spec.fairnessKey != nil && !queueSettings(named: spec.queue).perKey.isEmpty
    }
}

extension NodeContext {
    /// Returns whether the task has a fairness key, and its queue has limits per key.
    func hasKeyLimits(_ spec: TaskSpec) -> Bool { spec.fairnessKey != nil && settings?.hasKeyLimits(spec) == true }
}
