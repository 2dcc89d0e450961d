import ApusPrimitives

/// An owner's state about task results that nodes store as files outside the ledger (see `TaskResult`).
///
/// A node that stores a result file checks with the owner whether the file is still needed, and deletes it if not. The
/// owner must therefore never declare a file obsolete because of an uncommitted entry. A failover could undo that
/// entry, and the deleted file would be needed again.
struct ResultFileTracker: Sendable {
    var quota = TaskOwner.FileQuota()
    private(set) var changeCount = 0
    /// For each task, the number of uncommitted entries that change which nodes must store its result.
    private(set) var unsettled: [TaskID: Int] = [:]  // Bound: one entry per uncommitted ledger entry.

    func hasNoUncommittedChanges(for id: TaskID) -> Bool { unsettled[id] == nil }

    mutating func incrementChangeCount() { changeCount += 1 }

    mutating func addUncommittedChange(for id: TaskID) { unsettled[id, default: 0] += 1 }

    /// Decrements the task's count of uncommitted entries that affect its result file. Called when such an entry is
    /// committed, or when this node loses the ledger.
    mutating func removeUncommittedChange(for id: TaskID) {
        let count = (unsettled[id] ?? 0) - 1
        invariant(count >= 0, "a result is settled once for each entry that unsettled it")
        unsettled[id] = count > 0 ? count : nil
    }
}

extension LedgerEvent {
    /// Returns whether the event may allow a node to delete a result file.
    func mayMakeResultFileObsolete(hadResultFile: Bool) -> Bool {
        switch self {
        case .resultMoved: true
        case .evicted, .retried: hadResultFile
        default: false
        }
    }
}
