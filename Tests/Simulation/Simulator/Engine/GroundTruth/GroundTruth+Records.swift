import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Reads task records from the primaries of the newest view. A deposed primary's records may be outdated.
extension GroundTruth {
    /// The caller must not retain the result, or the nodes would copy their ledgers at the next change.
    var currentLedgers: [LedgerCopy] {
        world.nodes.flatMap { $0.inspect(\.servedLedgers) ?? [] }
            .filter { view?.ledger($0.copy.id)?.term == $0.term }.map(\.copy)
    }

    func currentRecord(of id: TaskID) -> TaskRecord? { currentLedgers.lazy.compactMap { $0.state[id] }.first }

    func currentRecords(where isIncluded: (TaskRecord) -> Bool) -> [TaskRecord] {
        SliceMeter.withoutCounting { currentLedgers.flatMap { $0.state.tasks.filter(isIncluded) } }
    }

    /// Leaves out the records of owners that a fault has affected, because they may have been deposed since the last
    /// inspection.
    func currentRecords(ofOwnersUnaffectedSince time: Instant, where isIncluded: (TaskRecord) -> Bool) -> [TaskRecord] {
        currentRecords { record in
            isIncluded(record) && ownerNodeIndex(of: record.id).map { !wasAffectedByFault($0, since: time) } == true
        }
    }

    var leasedRecords: [TaskRecord] {
        currentLedgers.flatMap { copy in copy.state.leased.compactMap { copy.state[$0] } }
    }
}
