import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Finds the tasks and settings that need `Limits.keyClaimsFeatureLevel`. Apus 1.3 can enforce a key, or its limits, only
/// for tasks that are stored at the key's home.
extension ClusterSettings {
    func hasKeyLimits(_ spec: TaskSpec) -> Bool {
        spec.fairnessKey != nil && !queueSettings(named: spec.queue).perKey.isEmpty
    }

    func needsKeyClaimsLevel(_ spec: TaskSpec) -> Bool {
        if spec.keyClaim != nil || spec.isReservation { return true }
        if hasKeyLimits(spec), !spec.isStoredAtHomeOfLimitedKey { return true }
        if let compensation = spec.workflow?.compensation, needsKeyClaimsLevel(compensation) { return true }
        if let plan = spec.plan, plan.callbacks.contains(where: { needsKeyClaimsLevel($0.followUp) }) { return true }
        return spec.nestedTasks.contains { needsKeyClaimsLevel($0) }
    }

    fileprivate func needsKeyClaimsLevel(_ workflow: WorkflowDraft) -> Bool {
        let followUps = workflow.steps.compactMap(\.compensation) + workflow.plan.callbacks.map(\.followUp)
        return workflow.steps.contains { needsKeyClaimsLevel($0.spec) }
            || followUps.contains { needsKeyClaimsLevel($0) }
    }

    private func needsKeyClaimsLevel(_ followUp: FollowUp) -> Bool {
        followUp.fairnessKey != nil || followUp.orderingKey != nil
            || needsKeyClaimsLevel(TaskSpec(type: followUp.type, payload: followUp.payload))
    }

    private func needsKeyClaimsLevel(_ task: TaskJSON) -> Bool {
        if task.isSet("ordering_key") || task.isSet("unique") { return true }
        guard task.isSet("fairness_key") else { return false }
        let queue = task.string("queue") ?? declaredDefault("queue", ofTaskType: task.type) ?? "default"
        return task.isFollowUp || !queueSettings(named: queue).perKey.isEmpty
    }

    /// Returns whether these settings have a source of tasks that needs the level, and that `old` does not have. A source
    /// that Apus 1.3 stored does not count, so that an unrelated change does not prevent a rollback.
    func needsKeyClaimsLevel(replacing old: ClusterSettings) -> Bool {
        let tasks = tasksNeedingKeyClaimsLevel
        return !queueSettings(named: TaskSpec.deliveryQueue).perKey.isEmpty
            || !tasks.isEmpty && !tasks.isSubset(of: old.tasksNeedingKeyClaimsLevel)
    }

    /// The encoded tasks of the schedules and subscriptions that need the level.
    private var tasksNeedingKeyClaimsLevel: Set<[UInt8]> {
        let scheduled = schedules.map(\.task).filter { encoded in
            // Dropped: the decoding error, because such a task is never submitted.
            guard let spec = try? TaskSpec(encoded: encoded) else { return false }
            return spec.orderingKey != nil || needsKeyClaimsLevel(spec)
        }
        let subscribed = subscriptions.map(\.task).filter { json in
            let task = TaskJSON(json)
            let isKeyTemplate = task.string("fairness_key").map { KeyTemplate($0).hasKnownPlaceholder } == true
            return isKeyTemplate || task.withNestedTasks.contains { needsKeyClaimsLevel($0) }
        }
        return Set(scheduled + subscribed)
    }
}

extension TaskSpec {
    var isStoredAtHomeOfLimitedKey: Bool { isRoutedByFairnessKey || isFIFOMessage }
}

extension NodeContext {
    /// Returns whether the task has a fairness key, and its queue has limits per key.
    func hasKeyLimits(_ spec: TaskSpec) -> Bool { spec.fairnessKey != nil && settings?.hasKeyLimits(spec) == true }

    /// Returns the level to which the cluster must be raised before it stores the task, or 0 if any level will do.
    func requiredFeatureLevel(for spec: TaskSpec) -> UInt64 {
        if settingsBelowKeyClaimsLevel?.needsKeyClaimsLevel(spec) == true { return Limits.keyClaimsFeatureLevel }
        return spec.needsNewFeatureLevel ? Limits.waitsFeatureLevel : 0
    }

    func requiredFeatureLevel(for workflow: WorkflowDraft) -> UInt64 {
        if settingsBelowKeyClaimsLevel?.needsKeyClaimsLevel(workflow) == true { return Limits.keyClaimsFeatureLevel }
        return workflow.needsNewFeatureLevel ? Limits.waitsFeatureLevel : 0
    }

    /// Nil once the cluster has the level, which saves parsing nested workflows.
    private var settingsBelowKeyClaimsLevel: ClusterSettings? {
        let current = settings ?? ClusterSettings()
        return current.featureLevel < Limits.keyClaimsFeatureLevel ? current : nil
    }
}
