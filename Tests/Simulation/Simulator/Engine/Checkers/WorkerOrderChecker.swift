import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks that workers receive the best task of the whole cluster, whichever node owns that task.
///
/// Tasks with the same priority, queue and fairness key are ordered only by age. Workers must therefore not keep
/// receiving tasks while an older such task has been ready on any node for `maxReadyTime`. The check is skipped if a
/// limit may hold the older task back, or a fault may have hidden it from other nodes.
///
/// A task may be skipped once, because a node selects from lists that are up to `Limits.offerAge` old. If a worker has
/// meanwhile returned an even older task, the owner leases that task in place of a selected one.
///
/// `@unchecked`: used only on the simulation thread.
final class WorkerOrderChecker: @unchecked Sendable {
    /// How long an older task may stay ready while workers receive newer tasks. Some delay is unavoidable, because a
    /// task is chosen from slightly stale load information and its lease must then be committed.
    private static let maxReadyTime = Duration.seconds(5)
    /// Tasks submitted within this interval of each other have no defined order.
    private static let tolerance = Duration.seconds(1)

    private let world: World
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    /// The number of ready tasks that were compared with a started task.
    private(set) var checkCount = 0
    /// When each task was first skipped.
    private var firstSkippedAt: [TaskID: Instant] = [:]

    init(_ groundTruth: GroundTruth, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        world = groundTruth.world
    }

    /// Checks that no older task with the same priority, queue and fairness key has long been ready when a worker
    /// starts a task. Must be called from outside any node's process.
    func checkNoOlderTaskWasSkipped(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        let since = world.now - Self.maxReadyTime
        guard run.token.run == 1, run.token.attempt == 1, let known = submissions[run.task],
            isReadySinceAcceptance(known), groundTruth.isFaultFree(since: since)
        else { return nil }
        for node in world.nodes {
            let found = node.inspect { [self] core -> TaskID? in
                // The ground truth learns of a view only at the next inspection, and that view may have ended a pause.
                guard let view = core.view, view.number == groundTruth.view?.number,
                    hasNoLimits(known.task.spec, in: view)
                else { return nil }
                return core.servedLedgers.lazy.flatMap(\.copy.state.tasks).first { record in
                    guard record.status == .pending, record.spec.type == SimulatedWorkers.taskType,
                        record.attempts == 0,
                        record.run == 1, record.interruptions == 0, record.history.entries.isEmpty,
                        record.spec.priority == known.task.spec.priority, record.spec.queue == known.task.spec.queue,
                        record.spec.fairnessKey == known.task.spec.fairnessKey, let other = submissions[record.id],
                        isReadySinceAcceptance(other), let readyAt = other.acceptedAt
                    else { return false }
                    checkCount += 1
                    // Allow for clock drift on two nodes, because each task's age is measured on the clock of the node
                    // that owns the task.
                    let drift = (world.now - readyAt) * (2 * world.settings.drift)
                    return readyAt < since && readyAt + Self.tolerance + drift < known.sentAt
                        && recordSkipAndCheckIfRepeated(of: record.id)
                }?.id
            }
            guard let better = found ?? nil, let readyAt = submissions[better]?.acceptedAt else { continue }
            return Violation(
                .overtaken,
                "a worker at node \(run.node) started \(run.task), but \(better) at node \(node.index) became ready "
                    + "\((known.sentAt - readyAt).milliseconds) ms earlier and was skipped before", at: world.now)
        }
        return nil
    }

    /// Returns whether the task was also skipped before all nodes last refreshed their lists of ready tasks.
    private func recordSkipAndCheckIfRepeated(of id: TaskID) -> Bool {
        let first = firstSkippedAt[id] ?? world.now
        firstSkippedAt[id] = first
        return world.now - first > Limits.offerAge * 2
    }

    /// Returns whether the task was ready as soon as it was accepted, and no client has requested a change to it.
    private func isReadySinceAcceptance(_ known: Submissions.KnownTask) -> Bool {
        known.changesRequested == 0 && !known.isCancelRequested && !known.isRetryRequested && known.task.spec.delay == 0
            && known.task.spec.orderingKey == nil && known.task.spec.dependencies.parents.isEmpty
    }

    private func hasNoLimits(_ spec: TaskSpec, in view: View) -> Bool {
        let queue = view.settings.queueSettings(named: spec.queue)
        return !queue.isPaused && queue.rate == nil && queue.concurrency == nil
            && view.settings.typeSettings(named: spec.type) == TypeSettings(name: spec.type)
    }
}
