import ApusPrimitives

@testable import ApusTaskLedger

/// What tests look at inside of an owner.
extension TaskOwner {
    func committed(of ledger: LedgerID) -> UInt64? { index(of: ledger).map { ledgers[$0].primary.committed } }

    /// What should not be left when nothing goes on any more; a sentence about the first thing that is.
    func leftover(copies: Int) -> String? {
        if !leases.unverified.isEmpty { return "doubts about \(leases.unverified.keys.sorted())" }
        if readyCount != 0 { return "\(readyCount) tasks are ready" }
        if slots.reserved != 0 { return "\(slots.reserved) slots are reserved" }
        if fencedTaskCount != 0 { return "\(fencedTaskCount) tasks rest" }
        if let solitary = slots.isolatedTask { return "\(solitary) holds all slots" }
        for owned in ledgers {
            if let fault = owned.primary.leftover(copies: copies) { return "\(owned.primary.id): \(fault)" }
        }
        return nil
    }
}

extension LedgerPrimary {
    func leftover(copies: Int) -> String? {
        if committed != copy.last.sequence { return "committed up to \(committed) of \(copy.last.sequence)" }
        if let follower = followers.first(where: { !$0.isBackup }) { return "\(follower.holder) is still learning" }
        if followers.count + 1 < copies { return "\(followers.count) backups" }
        if let follower = followers.first(where: { $0.acknowledged != copy.last.sequence }) {
            return "\(follower.holder) has acknowledged \(follower.acknowledged) of \(copy.last.sequence)"
        }
        return nil
    }
}

// Tables that are not about the journal: whatever is appended is durable at once.

extension LedgerPrimary {
    mutating func commitAtOnce() -> [Action] {
        _ = takeUnwritten()
        markDurable(upTo: copy.last.sequence)
        return takeCommitted()
    }
}

extension TaskOwner {
    mutating func collectAtOnce(into effects: inout [OwnerEffect]) {
        _ = takeUnwritten()
        markDurable(awaitingDurability)
        applyCommittedActions(into: &effects)
    }
}

extension Replica {
    mutating func handle(_ request: AppendRequest) -> ReplicaReply {
        var records: [JournalRecord] = []
        return handle(request, into: &records)
    }

    mutating func handle(_ request: CopyRequest) -> ReplicaReply {
        var records: [JournalRecord] = []
        return handle(request, into: &records)
    }

    mutating func seal(_ term: Term) {
        var records: [JournalRecord] = []
        seal(term, into: &records)
    }
}
