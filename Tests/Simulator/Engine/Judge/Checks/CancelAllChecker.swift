import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Judges what is left of a customer's tasks after all of them were cancelled.
///
/// If nothing has changed owners meanwhile, no task that was acknowledged before is open, but for those that were asked to stop.
struct CancelAllChecker {
    let customer: String
    let asked: Instant
    let world: World
    let stage: Stage
    let submissions: Submissions

    func violation(after outcome: CancelAllOutcome, isExcused: (TaskID) -> Bool) -> Violation? {
        guard outcome.missing.isEmpty, submissions.lastSweep == nil, stage.viewSince + .seconds(5) < asked,
            stage.harmed.isEmpty
        else { return nil }
        for node in world.nodes where node.isUp && !stage.wasInTrouble(node.index, since: asked) {
            let open = StepMeter.uncounted {
                node.look { core in core.served.flatMap { served in served.copy.state.tasks.filter(isLeft) } }
            }
            guard let left = open?.first(where: { !isExcused($0.id) }) else { continue }
            return Violation(
                .wishUndone,
                "\(left.id) is \(left.status.name) at node \(node.index), though all tasks of the customer \(customer) "
                    + "were cancelled", at: world.now)
        }
        return nil
    }

    private func isLeft(_ record: TaskRecord) -> Bool {
        guard !record.status.isFinal, !record.isCancelRequested, let known = submissions[record.id],
            PlannedTask.customer(of: known.serial) == customer, !known.isRetryAsked
        else { return false }
        return known.acceptedAt.map { $0 < asked } ?? false
    }
}
