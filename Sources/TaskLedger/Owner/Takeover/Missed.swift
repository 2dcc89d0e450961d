public import ApusPrimitives

/// What a primary's copy may never have had: it took over by force, while those who held later tasks were away.
///
/// A ledger that has forgotten one of its tasks takes no earlier one for new. It would refuse what comes back with them, once
/// it has forgotten a later task itself. So it is marked up to where its copy went, and when it took over. The mark is kept as
/// idempotency keys are, so that every copy and snapshot has it.
extension TaskOwner {
    mutating func markMissed(in index: Int, at now: Instant, timestamp: Timestamp) {
        let ledger = ledgers[index].primary.id
        let newest = [ledgers[index].primary.state.tasks.newest, ledgers[index].primary.state.forgottenUpTo]
            .compactMap(\.self).max()
        let mark = KeyBinding(
            name: OrphanedCopy.missed(by: ledger),
            body: BodyDigest(high: UInt64(clamping: timestamp.milliseconds), low: 0),
            task: newest ?? TaskID(high: 0, low: 0), until: now + Limits.bequestMemory)
        record(.bound([mark]), in: index)
    }
}

extension LedgerState {
    /// Whether a task of this ledger may have been accepted by a primary whose copy was away at the last takeover by force.
    func mayHaveMissed(_ id: TaskID, in ledger: LedgerID, at now: Instant) -> Bool {
        guard let mark = keys[OrphanedCopy.missed(by: ledger)], mark.until > now else { return false }
        return id > mark.task && UInt64(clamping: id.createdAt.milliseconds) <= mark.body.high
    }
}

extension Limits {
    /// A ledger whose term has risen by so much at once was taken over by force.
    public static let strandedTerms: UInt64 = 10_000
}
