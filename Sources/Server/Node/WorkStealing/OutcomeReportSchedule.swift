import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Decides which outcomes of this node's attempts to send to the tasks' owners. Each is resent until its commit is
/// confirmed.
///
/// An outcome is discarded if its ledger no longer exists, or if a reachable owner has not confirmed it for
/// `Limits.outcomeReportTimeout`.
struct OutcomeReportSchedule {
    private let node: NodeContext
    /// The time at which each outcome was first sent to a reachable owner.
    private var firstReported: [AttemptID: Instant] = [:]  // Bound: at most one entry per unconfirmed outcome.
    /// The next time at which all outcomes whose commit is unconfirmed are resent to their owners.
    private var nextResend = Instant.zero
    var lossyLinks: LossyLinkReporter

    init(node: NodeContext) {
        self.node = node
        lossyLinks = LossyLinkReporter(node: node)
    }

    /// Makes the next call of `takeDueReports` return all unconfirmed outcomes.
    mutating func resendAtOnce() { nextResend = node.now }

    mutating func stopReporting(_ attempts: [AttemptID], in holder: inout LeaseHolder) {
        holder.removeSettledReports(attempts)
        lossyLinks.stopReporting(attempts)
        for attempt in attempts { firstReported[attempt] = nil }
    }

    mutating func extendDeadlines(of attempts: [AttemptID]) {
        for attempt in attempts where firstReported[attempt] != nil { firstReported[attempt] = node.now }
    }

    /// Restarts the timeout of reports that could not be sent, so that it runs only while their owner is reachable.
    mutating func recordFailedSend(of reports: [AttemptReport]) {
        for report in reports { firstReported[report.attempt] = nil }
    }

    /// Returns the new outcomes, sorted by owner. Every `Limits.reportInterval`, returns all outcomes whose commit is
    /// unconfirmed.
    mutating func takeDueReports(from holder: inout LeaseHolder, view: View)
        -> [(owner: NodeName, reports: [AttemptReport])]
    {
        let now = node.now
        let isResend = now >= nextResend
        let reports = isResend ? holder.unsettledReports : holder.takeNewReports()
        if isResend {
            _ = holder.takeNewReports()
            nextResend = now + Limits.reportInterval
        }
        guard !reports.isEmpty else { return [] }
        var due: [NodeName: [AttemptReport]] = [:]
        var undeliverable: [AttemptID] = []
        let isIsolated = !node.links.canSendLargeMessages
        for report in reports {
            let attempt = report.attempt
            guard let ledger = view.ledger(attempt.ledger) else {
                // Ledger IDs are never reused, so a ledger that is no longer listed is permanently gone.
                if attempt.ledger < view.nextLedger { undeliverable.append(attempt) }
                continue
            }
            guard node.links.canSendLargeMessages(to: ledger.primary.name) else {
                // `lossyLinks` sends the report.
                firstReported[attempt] = nil
                continue
            }
            let first = firstReported[attempt] ?? now
            if now - first > Limits.outcomeReportTimeout {
                undeliverable.append(attempt)
                continue
            }
            // An isolated node may only believe that it is the owner, so the timeout does not run.
            firstReported[attempt] = isIsolated ? nil : first
            due[ledger.primary.name, default: []].append(report)
        }
        if !undeliverable.isEmpty {
            logUndeliverableOutcomes(undeliverable, view: view)
            stopReporting(undeliverable, in: &holder)
        }
        return due.indexSorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Logs outcomes that are discarded undelivered. Their tasks run again if they still exist.
    private func logUndeliverableOutcomes(_ attempts: [AttemptID], view: View) {
        for (ledger, attempts) in Dictionary(grouping: attempts, by: \.ledger).indexSorted(by: { $0.key < $1.key }) {
            let ids = attempts.prefix(Limits.loggedTaskIDs).map { "\($0.id)" }.joined(separator: ", ")
            node.logger.warning(
                "discarding attempt results that could not be delivered to the nodes that own the tasks; the tasks run again if they still exist",
                metadata: [
                    "count": "\(attempts.count)", "ledger": "\(ledger)", "tasks": "\(ids)",
                    "owner": "\(view.ledger(ledger)?.primary.name.rawValue ?? "none (the ledger no longer exists)")",
                ])
        }
    }
}

extension Limits {
    /// How often a node resends the attempt outcomes whose commit the owner has not confirmed.
    static let reportInterval = Duration.seconds(1)
    /// How long a node keeps resending an outcome to a reachable owner that does not confirm it. The outcome is then
    /// discarded.
    static let outcomeReportTimeout = Duration.seconds(120)
    /// The maximum number of task IDs in one log line.
    fileprivate static let loggedTaskIDs = 20
}
