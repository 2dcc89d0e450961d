import ApusPrimitives
import ApusViews
import ApusWire

/// Queries the replicas whose log positions the next view depends on.
extension ViewDriver {
    /// Sends the queries that are due, and stores the known positions in `observed`.
    ///
    /// - Returns: Whether all replicas have reported, or their time to respond has passed.
    func surveyReplicas(after view: View, into observed: inout Observations, isForced: Bool) -> Bool {
        let nodes = observed.nodes
        let queries = ViewPlanner.replicasToQuery(after: view, given: observed, isForced: isForced).compactMap { item in
            nodes.first { $0.id.name == item.replica.name }.map {
                PositionSurvey.Query(ledger: item.ledger, process: $0.id)
            }
        }
        if forcedRecovery == nil { positionSurvey.retain(only: queries) }
        let timeout = isConfirmed && forcedRecovery == nil ? Limits.positionSurveyTimeout : Limits.positionQueryTimeout
        let unsent = positionSurvey.takeQueriesToSend(
            queries, deadline: node.now + timeout + node.links.roundTripTimes.longest)
        for member in nodes {
            let ledgers = unsent.filter { $0.process == member.id }.map(\.ledger)
            if !ledgers.isEmpty { requestPositions(of: ledgers, from: member) }
        }
        observed.positions = positionSurvey.positions(reportedBy: nodes)
        observed.silent = positionSurvey.silentProcesses(at: node.now)
        defer { setAlarmForNextDeadline() }
        return positionSurvey.finishIfAnsweredOrTimedOut(queries, at: node.now)
    }

    private func requestPositions(of ledgers: [LedgerID], from member: ObservedNode) {
        guard member.id != node.identity else {
            return record(node.replicas.onLoop { $0.report(on: ledgers, for: node.name) }, from: member)
        }
        node.rpc.call(.replicaReport, ledgers, at: member.id, within: Limits.positionQueryTimeout) { [self] result in
            // Dropped: the RPC error. A starting node rejects queries until it has a current view, and they are repeated.
            guard case .success(let report) = result else { return }
            record(report, from: member)
            planNextViewIfNeeded()
            continueForcedRecovery()
        }
    }

    private func record(_ report: ReplicaReport, from member: ObservedNode) {
        for position in report.positions { positionSurvey.record(position, from: member.id) }
    }
}

extension Limits {
    /// How long a failover waits for the log positions of all replicas, before it proceeds with those that it has.
    static let positionSurveyTimeout = Duration.milliseconds(100)
    /// The timeout of a query for log positions. Planning waits this long while nodes are starting and their disks are
    /// busy.
    static let positionQueryTimeout = Duration.seconds(2)
    /// How long a live node may fail to report its log positions before a view that depends on them removes it.
    static let positionSilence = Duration.seconds(10)
}
