import ApusPrimitives

@testable import ApusTaskLedger

/// Test access to an owner's internal state.
extension TaskOwner {
    func committedSequence(of ledger: LedgerID) -> UInt64? {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.committed }
    }

    /// The number of this node's pending tasks that cannot start yet, because a former primary or lease holder may
    /// still start them.
    var fencedTaskCount: Int {
        ledgers.reduce(0) { $0 + ($1.fencedUntil == nil ? 0 : $1.readyCountByQueue.values.reduce(0, +)) }
            + leases.revoked.keys.count { task($0)?.status == .pending }
    }

    /// Describes the first piece of work that remains in an owner that should be idle. Returns nil if none remains.
    func firstPendingWork(copies: Int) -> String? {
        if !leases.unverified.isEmpty { return "doubts about \(leases.unverified.keys.sorted())" }
        if readyCount != 0 { return "\(readyCount) tasks are ready" }
        if slots.reserved != 0 { return "\(slots.reserved) slots are reserved" }
        if fencedTaskCount != 0 { return "\(fencedTaskCount) tasks rest" }
        if let isolatedTask = slots.isolatedTask { return "\(isolatedTask) holds all slots" }
        for owned in ledgers {
            if let pendingWork = owned.primary.firstPendingWork(copies: copies) {
                return "\(owned.primary.id): \(pendingWork)"
            }
        }
        return nil
    }
}

extension LedgerCopy {
    /// Returns the position of the entry with this sequence number, or nil if the entry is not in memory.
    func position(atSequence sequence: UInt64) -> LogPosition? {
        if sequence == last.sequence { return last }
        if sequence == 0 { return .start }
        guard let first = recentEntries.first, sequence >= first.position.sequence, sequence < last.sequence else {
            return nil
        }
        return recentEntries[Int(sequence - first.position.sequence)].position
    }
}

extension LedgerPrimary {
    func firstPendingWork(copies: Int) -> String? {
        if committed != copy.last.sequence { return "committed up to \(committed) of \(copy.last.sequence)" }
        if let follower = followers.first(where: { !$0.isSecondary }) { return "\(follower.holder) is still learning" }
        if followers.count + 1 < copies { return "\(followers.count) secondaries" }
        if let follower = followers.first(where: { $0.acknowledged != copy.last.sequence }) {
            return "\(follower.holder) has acknowledged \(follower.acknowledged) of \(copy.last.sequence)"
        }
        return nil
    }
}

// Helpers for tests that do not involve the journal. They treat every appended entry as immediately durable.

extension LedgerPrimary {
    mutating func commitWithInstantSync() -> [Action] {
        _ = takeUnwrittenEntries()
        markDurable(upTo: copy.last.sequence)
        return takeCommitted()
    }
}

extension TaskOwner {
    mutating func applyCommitsWithInstantSync(into effects: inout [OwnerEffect]) {
        _ = takeUnwrittenJournalRecords()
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
        sealTerms(below: term, into: &records)
    }
}
