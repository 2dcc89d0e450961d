import ApusPrimitives
import ApusViews

/// Collects the log positions of replicas for the next view: the queries, their deadline and the reports.
///
/// A report describes one process, and is void once that node restarts. A replica is queried again until it reports that
/// it is verified, because the next view may have to wait for that.
struct PositionSurvey {
    struct Query: Hashable {
        var ledger: LedgerID
        var process: NodeID
    }

    /// The round in which each query was last sent, and the deadline of its first transmission.
    private var sent: [Query: (round: Int, firstDue: Instant)] = [:]  // Bound: one entry per listed replica.
    private var reports: [Query: ReplicaPosition] = [:]  // Bound: at most one entry per key of `sent`.
    private var round = 0
    /// The deadline for the first responses, or nil if none is awaited.
    private(set) var due: Instant?
    /// A counter that increases whenever planning may have a new result or queries to send.
    private(set) var updateCount = 0

    /// Returns the positions that the given processes have reported, in a deterministic order.
    func positions(reportedBy nodes: [ObservedNode]) -> [ReplicaPosition] {
        guard !reports.isEmpty else { return [] }
        let processes = Set(nodes.map(\.id))
        return reports.filter { processes.contains($0.key.process) }.values.indexSorted {
            ($0.ledger, $0.replica) < ($1.ledger, $1.replica)
        }
    }

    /// Returns the processes whose report is overdue by `Limits.positionSilence`.
    func silentProcesses(at now: Instant) -> [NodeID] {
        Set(
            sent.filter { reports[$0.key] == nil && now - $0.value.firstDue > Limits.positionSilence }.map(
                \.key.process)
        )
        .indexSorted()
    }

    mutating func record(_ position: ReplicaPosition, from process: NodeID) {
        let query = Query(ledger: position.ledger, process: process)
        guard sent[query] != nil, reports.updateValue(position, forKey: query) != position else { return }
        updateCount += 1
    }

    /// Lets the queries without a verified report be sent again.
    mutating func startNextRound() {
        round += 1
        if sent.keys.contains(where: { reports[$0]?.isVerified != true }) { updateCount += 1 }
    }

    /// Discards all other queries and their reports, which would be outdated when they are needed again.
    mutating func retain(only queries: [Query]) {
        guard !sent.isEmpty else { return }
        let wanted = Set(queries)
        sent = sent.filter { wanted.contains($0.key) }
        reports = reports.filter { wanted.contains($0.key) }
    }

    /// Returns the queries that must be sent now. Only a query's first transmission sets the deadline.
    mutating func takeQueriesToSend(_ queries: [Query], deadline: Instant) -> [Query] {
        let unsent = queries.filter { sent[$0]?.round != round && reports[$0]?.isVerified != true }
        if unsent.contains(where: { sent[$0] == nil }) { due = deadline }
        for query in unsent { sent[query] = (round, sent[query]?.firstDue ?? deadline) }
        return unsent
    }

    /// Returns whether planning may proceed, because all queries have a report or the deadline has passed.
    mutating func finishIfAnsweredOrTimedOut(_ queries: [Query], at now: Instant) -> Bool {
        if hasTimedOut(at: now) || queries.allSatisfy({ reports[$0] != nil }) { due = nil }
        return due == nil
    }

    func hasTimedOut(at now: Instant) -> Bool { due.map { now >= $0 } ?? false }
    mutating func stopAwaitingResponses() { due = nil }
}
