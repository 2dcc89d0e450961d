import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Judges a list of all tasks of a customer.
///
/// Unless it names somebody whose tasks are missing, it has each that was acknowledged before and is open, and each once. That
/// holds while ledgers change owners, too.
struct ListChecker {
    let customer: String
    let asked: Instant
    let world: World
    let stage: Stage
    let submissions: Submissions

    func violation(after page: TaskPage, by node: Int, isExcused: (TaskID) -> Bool) -> Violation? {
        let listed = Set(page.tasks.map(\.id))
        if listed.count < page.tasks.count {
            return Violation(.falseList, "node \(node) lists a task twice", at: world.now)
        }
        guard page.missing.isEmpty, page.next == nil, submissions.lastSweep == nil, stage.harmed.isEmpty else {
            return nil
        }
        for node in world.nodes where node.isUp && !stage.wasInTrouble(node.index, since: asked) {
            let open = StepMeter.uncounted {
                node.look { core in core.served.flatMap { served in served.copy.state.tasks.filter(belongs) } }
            }
            guard let left = open?.first(where: { !listed.contains($0.id) && !isExcused($0.id) }) else { continue }
            return Violation(
                .falseList,
                "\(left.id) is \(left.status.name) at node \(node.index), and is not among the \(listed.count) tasks that are "
                    + "listed of the customer \(customer)", at: world.now)
        }
        return nil
    }

    private func belongs(_ record: TaskRecord) -> Bool {
        guard !record.status.isFinal, let known = submissions[record.id],
            PlannedTask.customer(of: known.serial) == customer, !known.isRetryAsked
        else { return false }
        return known.acceptedAt.map { $0 < asked } ?? false
    }
}
