import ApusPrimitives
import ApusService
import ApusViews

/// Forced recovery, which an operator uses after the cluster has lost its quorum.
extension NodeService {
    func recoveryReport() async -> ApusService.RecoveryReport? {
        guard let report = await node.loop.run({ node.views.recoveryReport() }) else { return nil }
        func ledgerReport(_ ledger: ApusViews.RecoveryReport.Ledger) -> ApusService.RecoveryReport.Ledger {
            ApusService.RecoveryReport.Ledger(
                id: ledger.id, founder: ledger.founder, primary: ledger.primary, replicas: ledger.replicas,
                liveReplicas: ledger.living)
        }
        return ApusService.RecoveryReport(
            respondingNode: node.name, viewNumber: report.viewNumber, voters: report.voters, majority: report.majority,
            missingVoters: report.missingVoters.map {
                ApusService.RecoveryReport.MissingVoter(name: $0.name, hasDifferentDisk: $0.hasOtherDisk)
            }, lostLedgers: report.lostLedgers.map(ledgerReport),
            survivingLedgers: report.keptLedgers.map(ledgerReport),
            isNeeded: report.isNeeded)
    }

    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome {
        // Build the report first, because the new view no longer lists the abandoned voters and ledgers.
        guard let report = await recoveryReport() else {
            return .unavailable("\(node.name) has not joined a cluster yet")
        }
        let result = await node.awaitOnLoop { [node] done in node.views.forceView(givingUp: abandoningLedgers, done) }
        switch result {
        case .success(let view): return .forced(viewNumber: view.number, report)
        case .failure(let rejection):
            switch rejection {
            case .notNeeded, .nothingLost, .deadMemberResponded: return .rejected("\(rejection)")
            case .noView, .behind, .inProgress, .failed, .stopped: return .unavailable("\(rejection)")
            }
        }
    }
}
