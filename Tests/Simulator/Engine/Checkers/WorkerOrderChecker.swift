import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Judges what workers are given: the best task of the cluster, whichever node owns it.
///
/// Of two tasks of one priority, queue and fairness key nothing but time decides. So none is given away while an older one has been ready
/// for `patience`, at any node. What may hold that one back, or may keep nodes from hearing of it, excuses it.
///
/// `@unchecked`: only touched by the world's thread.
final class WorkerOrderChecker: @unchecked Sendable {
    /// What is given was chosen before its lease was committed, from what nodes had heard before that.
    private static let maxReadyTime = Duration.seconds(5)
    /// Of tasks that came in less time nobody knows which is older.
    private static let tolerance = Duration.seconds(1)

    private let world: World
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    /// Starts that passed over nothing although other nodes had something.
    private(set) var checkCount = 0

    init(_ groundTruth: GroundTruth, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        world = groundTruth.world
    }

    /// From outside, right after a worker has begun with a task.
    func checkStart(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        let since = world.now - Self.maxReadyTime
        guard run.token.run == 1, run.token.attempt == 1, let known = submissions[run.task],
            isReadySinceAcceptance(known), groundTruth.isFaultFree(since: since)
        else { return nil }
        for node in world.nodes {
            let found = node.inspect { [self] core -> TaskID? in
                guard let view = core.view, hasNoLimits(known.task.spec, in: view) else { return nil }
                return core.servedLedgers.lazy.flatMap(\.copy.state.tasks).first { record in
                    guard record.status == .pending, record.spec.type == SimulatedWorkers.taskType,
                        record.attempts == 0,
                        record.run == 1, record.interruptions == 0, record.history.steps.isEmpty,
                        record.spec.priority == known.task.spec.priority, record.spec.queue == known.task.spec.queue,
                        record.spec.fairnessKey == known.task.spec.fairnessKey, let other = submissions[record.id],
                        isReadySinceAcceptance(other), let readyAt = other.acceptedAt
                    else { return false }
                    checkCount += 1
                    // Each owner counts ages by its own clock.
                    let drift = (world.now - readyAt) * (2 * world.settings.drift)
                    return readyAt < since && readyAt + Self.tolerance + drift < known.sentAt
                }?.id
            }
            guard let better = found ?? nil, let readyAt = submissions[better]?.acceptedAt else { continue }
            return Violation(
                .overtaken,
                "a worker at node \(run.node) begins with \(run.task); \(better) at node \(node.index) came "
                    + "\((known.sentAt - readyAt).milliseconds) ms before it, and is ready", at: world.now)
        }
        return nil
    }

    /// It was ready as soon as it was accepted, and nobody has wished anything of it.
    private func isReadySinceAcceptance(_ known: Submissions.KnownTask) -> Bool {
        known.changesRequested == 0 && !known.isCancelRequested && !known.isRetryRequested && known.task.spec.delay == 0
            && known.task.spec.orderingKey == nil && known.task.spec.dependencies.parents.isEmpty
    }

    private func hasNoLimits(_ spec: TaskSpec, in view: View) -> Bool {
        let queue = view.settings.queue(spec.queue)
        return !queue.isPaused && queue.rate == nil && queue.concurrency == nil
            && view.settings.type(spec.type) == TypeSettings(name: spec.type)
    }
}
