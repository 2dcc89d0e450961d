import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the result of a request to cancel all tasks of a customer.
///
/// Every task that was acknowledged before the request must be finished or have a pending cancellation. The check is
/// skipped if the cluster view changed around the time of the request.
struct CancelAllChecker {
    let customer: String
    let requestedAt: Instant
    let world: World
    let groundTruth: GroundTruth
    let submissions: Submissions

    func violation(after outcome: CancelledDocument, isExempt: (TaskID) -> Bool) -> Violation? {
        guard outcome.missing.isEmpty, submissions.lastBulkRetry == nil
        else { return nil }
        for node in world.nodes where node.isUp && !groundTruth.wasAffectedByFault(node.index, since: requestedAt) {
            let open = SliceMeter.withoutCounting {
                node.inspect { core in
                    core.servedLedgers.flatMap { served in served.copy.state.tasks.filter(shouldHaveBeenCancelled) }
                }
            }
            guard let remaining = open?.first(where: { !isExempt($0.id) }) else { continue }
            return Violation(
                .changeLost,
                "\(remaining.id) is \(remaining.status.name) at node \(node.index), although all tasks of customer \(customer) "
                    + "were cancelled", at: world.now)
        }
        return nil
    }

    private func shouldHaveBeenCancelled(_ record: TaskRecord) -> Bool {
        guard !record.status.isFinal, !record.isCancelRequested, let known = submissions[record.id],
            PlannedTask.customerName(forSerial: known.serial) == customer, !known.isRetryRequested
        else { return false }
        return known.acceptedAt.map { $0 < requestedAt } ?? false
    }
}
