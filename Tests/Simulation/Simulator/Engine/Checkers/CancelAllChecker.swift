import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the result of a request to cancel all tasks of a customer.
///
/// Every task that was acknowledged before the request must be finished or have a pending cancellation.
struct CancelAllChecker {
    let customer: String
    let requestedAt: Instant
    let world: World
    let groundTruth: GroundTruth
    let submissions: Submissions

    func violation(after outcome: CancelledDocument, isExempt: (TaskID) -> Bool) -> Violation? {
        guard outcome.missing.isEmpty, submissions.lastBulkRetry == nil
        else { return nil }
        let open = groundTruth.currentRecords(ofOwnersUnaffectedSince: requestedAt, where: shouldHaveBeenCancelled)
        guard let remaining = open.first(where: { !isExempt($0.id) }) else { return nil }
        return Violation(
            .changeLost,
            "\(remaining.id) is \(remaining.status.name), although all tasks of customer \(customer) were cancelled",
            at: world.now)
    }

    private func shouldHaveBeenCancelled(_ record: TaskRecord) -> Bool {
        guard !record.status.isFinal, !record.isCancelRequested, let known = submissions[record.id],
            PlannedTask.customerName(forSerial: known.serial) == customer, !known.isRetryRequested
        else { return false }
        return known.acceptedAt.map { $0 < requestedAt } ?? false
    }
}
