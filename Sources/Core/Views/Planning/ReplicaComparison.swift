import ApusPrimitives

/// Determines which of a ledger's listed replicas certainly hold every committed entry (rule R2).
///
/// Being listed is not enough. A disk can lose data while its node is down, and no local check detects a missing end or
/// an older copy of the directory. A replica is therefore *complete* only in these cases:
/// - It reports that it is verified: its process has kept running, or has caught up with the primary since its start.
/// - Its log is longer than that of a verified replica.
/// - No replica is verified, all have reported their positions, and none has a longer log. Silence is never taken for an
///   empty log.
/// - It is the only listed replica whose data still exists.
struct ReplicaComparison {
    /// The living replicas that are complete, sorted by name.
    let completeReplicas: [StoreHolder]
    private let reports: [ReplicaPosition]

    init(_ ledger: LedgerAssignment, _ situation: PlannedMembers, _ positions: [ReplicaPosition]) {
        let existing = ledger.replicas.filter { !situation.isPermanentlyLost($0) }.indexSorted()
        let reports = existing.filter(situation.isAlive).compactMap { replica in
            positions.filter { $0.ledger == ledger.id && $0.replica == replica }.max { $0.end < $1.end }
        }
        self.reports = reports
        if existing.count == 1 {
            completeReplicas = existing.filter(situation.isAlive)
        } else if reports.contains(where: \.isVerified) || reports.count < existing.count {
            completeReplicas = reports.filter { report in
                report.isVerified || reports.contains { $0.isVerified && $0.end < report.end }
            }.map(\.replica)
        } else {
            completeReplicas = reports.filter { report in reports.allSatisfy { $0.end <= report.end } }.map(\.replica)
        }
    }

    /// Returns the term and sequence number of the replica's last entry, or zeros if it has not reported them.
    func logEnd(of replica: StoreHolder) -> (term: Term, sequence: UInt64) {
        reports.first { $0.replica == replica }?.end ?? (Term(0), 0)
    }
}

extension ReplicaPosition {
    fileprivate var end: (term: Term, sequence: UInt64) { (term, sequence) }
}
