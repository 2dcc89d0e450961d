import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Reports outcomes to the peers that no large message reaches, so that this node's tasks do not stay `processing`.
///
/// - Each message fits one packet and has its own connection, because a dropped packet may be blocking the link.
/// - All such peers get every report, because the view that names the owner may have been too large to arrive. Only the
///   owner acts on a report.
/// - An outcome that cannot get through is reported as an interruption, so the task runs again elsewhere. That of an
///   at-most-once task waits until the link works.
struct LossyLinkReporter {
    private let node: NodeContext
    private var atMostOnce: Set<AttemptID> = []  // Bound: one entry per running attempt or unconfirmed outcome.
    /// Rotates the batches, because their confirmations may not arrive.
    private var sentBatchCount = 0

    init(node: NodeContext) { self.node = node }

    mutating func recordStart(of assignment: Assignment) {
        if assignment.spec.delivery == .atMostOnce { atMostOnce.insert(assignment.attempt) }
    }

    mutating func stopReporting(_ attempts: [AttemptID]) {
        if !atMostOnce.isEmpty { atMostOnce.subtract(attempts) }
    }

    mutating func sendReports(of holder: LeaseHolder, view: View) {
        let peers = view.members.filter { !node.links.canSendLargeMessages(to: $0.id.name) }
        guard !peers.isEmpty else { return }
        let batches = holder.unsettledReports.compactMap(deliverableForm)
            .splitIntoBatches(within: Bound(bytes: Limits.smallMessageBytes), byteSize: \.cost)
        for _ in 0..<min(batches.count, Limits.lossyLinkBatches) {
            let batch = Array(batches[sentBatchCount % batches.count])
            sentBatchCount += 1
            for peer in peers { node.rpc.notify(.reportOutcomes, batch, at: peer.profile.peer) }
        }
    }

    private func deliverableForm(of report: AttemptReport) -> AttemptReport? {
        var isDeliverable = report.cost <= Limits.smallMessageBytes
        if case .completed(.detached(let result)) = report.outcome, result.holders.allSatisfy({ $0.name == node.name })
        {
            isDeliverable = false
        }
        if isDeliverable { return report }
        return atMostOnce.contains(report.attempt) ? nil : AttemptReport(attempt: report.attempt, outcome: .stopped)
    }
}

extension Limits {
    /// The maximum number of connections that one call of `LossyLinkReporter.sendReports` opens to each peer.
    fileprivate static let lossyLinkBatches = 4
}
