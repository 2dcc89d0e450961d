import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the response to a request to list all tasks of a customer.
///
/// Unless the response reports missing nodes, the listing must contain every unfinished task that was acknowledged
/// before the request. No task may appear twice. Both rules also hold during a failover.
struct ListChecker {
    let customer: String
    let requestedAt: Instant
    let world: World
    let groundTruth: GroundTruth
    let submissions: Submissions

    func violation(in page: TaskPage, fromNode node: Int, isExempt: (TaskID) -> Bool) -> Violation? {
        let listed = Set(page.tasks.map(\.id))
        if listed.count < page.tasks.count {
            return Violation(.falseList, "node \(node) listed a task twice", at: world.now)
        }
        if page.tasks.contains(where: { $0.failure?.logs.isEmpty == false }) {
            return Violation(.falseList, "node \(node) listed a task with its logs", at: world.now)
        }
        guard page.missing.isEmpty, page.next == nil, submissions.lastBulkRetry == nil else { return nil }
        let open = groundTruth.currentRecords(ofOwnersUnaffectedSince: requestedAt, where: mustBeListed)
        guard let missing = open.first(where: { !listed.contains($0.id) && !isExempt($0.id) }) else { return nil }
        return Violation(
            .falseList,
            "\(missing.id) is \(missing.status.name), but is missing from the \(listed.count) tasks listed for customer "
                + customer, at: world.now)
    }

    private func mustBeListed(_ record: TaskRecord) -> Bool {
        guard !record.status.isFinal, let known = submissions[record.id],
            PlannedTask.customerName(forSerial: known.serial) == customer, !known.isRetryRequested
        else { return false }
        return known.acceptedAt.map { $0 < requestedAt } ?? false
    }
}
