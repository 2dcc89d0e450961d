import ApusPrimitives
import ApusService
import ApusViews

/// What an operator may do when no majority is left.
extension NodeService {
    func recovery() async -> ApusService.RecoveryReport? {
        guard let report = await node.loop.run({ node.views.recoveryReport() }) else { return nil }
        func ledger(_ ledger: ApusViews.RecoveryReport.Ledger) -> ApusService.RecoveryReport.Ledger {
            ApusService.RecoveryReport.Ledger(
                id: ledger.id, founder: ledger.founder, primary: ledger.primary, replicas: ledger.replicas,
                living: ledger.living)
        }
        return ApusService.RecoveryReport(
            answeredBy: node.name, viewNumber: report.viewNumber, voters: report.voters, majority: report.majority,
            missingVoters: report.missingVoters.map {
                ApusService.RecoveryReport.MissingVoter(name: $0.name, hasOtherDisk: $0.hasOtherDisk)
            }, lostLedgers: report.lostLedgers.map(ledger), keptLedgers: report.keptLedgers.map(ledger),
            isNeeded: report.isNeeded)
    }

    func recover(givingUp: Bool) async -> RecoveryOutcome {
        // What is given up is known before: afterwards the view does not list it any more.
        guard let report = await recovery() else { return .unavailable("\(node.name) has not joined a cluster yet") }
        let result = await node.told { [node] done in node.views.forceView(givingUp: givingUp, done) }
        switch result {
        case .success(let view): return .forced(viewNumber: view.number, report)
        case .failure(let refusal):
            switch refusal {
            case .notNeeded, .nothingLost, .answered: return .refused("\(refusal)")
            case .noView, .behind, .underWay, .failed, .stopped: return .unavailable("\(refusal)")
            }
        }
    }
}
