import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Tells the checkers when a task may be missing without a fault in Apus: because it was purged, or because a fault has
/// destroyed its only copy.
final class Exemptions {
    let world: World
    let groundTruth: GroundTruth
    let inspector: ClusterInspector
    let submissions: Submissions
    /// Returns whether Redis has lost data at any time in this run.
    var hasRedisLostData: () -> Bool = { false }

    init(_ groundTruth: GroundTruth, _ inspector: ClusterInspector, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.inspector = inspector
        self.submissions = submissions
        world = groundTruth.world
    }

    func isExemptFromChecks(_ id: TaskID) -> Bool {
        inspector.isExemptFromChecks(id, sentAt: submissions[id]?.sentAt)
    }

    /// Returns whether a client has requested a purge that may include the task, either by ID or as a dead letter.
    func mayBePurged(_ id: TaskID) -> Bool {
        guard let known = submissions[id] else { return submissions.isBulkPurgeRequested(forQueue: nil) }
        if known.isPurgeRequested { return true }
        guard submissions.isBulkPurgeRequested(forQueue: known.task.spec.queue) else { return false }
        // A bulk purge removes only dead letters, so the task must have been able to fail. A task with dependencies
        // always qualifies, because it can fail without running when a dependency fails.
        return known.task.style == .dependent
            || world.observations.runs(of: id).contains { if case .failed? = $0.end { true } else { false } }
    }

    /// Returns whether the task may have been lost when Redis lost its data, because no ledger held the task any
    /// longer. A ledger normally keeps finished tasks, even across a failover, and evicts them only when it has too
    /// many.
    func mayBeLostWithRegistry(_ id: TaskID) -> Bool {
        // After a disk fault, a ledger may have evicted the task early, because a node with a full disk evicts the
        // outcomes that have result files.
        let hadDiskSpace = groundTruth.machines.allSatisfy { $0.activeDiskFaults == 0 && $0.lastDiskFaultEnd == nil }
        let isKept = hadDiskSpace && !world.settings.hasShortRetention
        // Under a memory limit, a ledger also evicts outcomes that a failing Redis has not stored.
        let mayBeUnwritten =
            groundTruth.wasMemoryCritical || world.settings.memoryBytes != nil && groundTruth.hadRedisFault
        return groundTruth.applies(
            .lostWithRedis, if: (hasRedisLostData() || mayBeUnwritten) && !isKept && isOnlyInRegistry(id))
    }

    /// Like `mayBeLostWithRegistry`, for a workflow, a message's task or a callback. Their ledger also evicts them by age.
    func mayBeLostAfterEviction(_ id: TaskID) -> Bool {
        groundTruth.applies(.lostWithRedis, if: hasRedisLostData() && isOnlyInRegistry(id)) || mayBeLostWithRegistry(id)
    }

    /// Returns whether the task's ledger no longer holds the task, because the ledger has evicted the task or was
    /// deleted. The outcome then exists at most in Redis.
    func isOnlyInRegistry(_ id: TaskID) -> Bool {
        if inspector.history(of: id)?.isEvicted == true || inspector.isEvicted(id) { return true }
        return inspector.ledger(containing: id).map { groundTruth.view?.ledger($0) == nil } ?? false
    }
}
