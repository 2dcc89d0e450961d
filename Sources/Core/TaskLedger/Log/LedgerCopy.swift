public import ApusPrimitives
public import DequeModule

/// One replica of a ledger: the state that its entries add up to, and the newest entries themselves.
///
/// Entries are folded as they come, committed or not. A copy whose newest entries turn out not to be the primary's is
/// therefore not mended: its tail is offered to the primary, and the whole copy is replaced by the primary's.
///
/// `recent` holds at least all that may not be committed yet (a primary bounds that to `Limits.uncommittedEntries`), so a
/// replica that becomes primary can re-send its tail, and one that diverged can offer it.
public struct LedgerCopy: Sendable {
    public let id: LedgerID
    public private(set) var last: LogPosition
    /// The highest term seen: what comes from a lower one is refused.
    public private(set) var highestTerm: Term
    public private(set) var state = LedgerState()
    /// Contiguous, ending with `last`.
    public private(set) var recentEntries: Deque<LedgerEntry> = []
    private var recentCost = 0
    /// Up to here entries are known to be committed.
    public private(set) var committed: UInt64 = 0
    /// The last term in which this process was the ledger's primary, once that is over; nil: never, or not since it has started.
    private var lastPrimaryTerm: Term?

    public init(id: LedgerID, last: LogPosition = .start, highestTerm: Term = Term(0)) {
        self.id = id
        self.last = last
        self.highestTerm = max(highestTerm, last.term)
    }

    // MARK: Writing

    /// As primary: the next entry of `term`.
    public mutating func append(_ event: LedgerEvent, in term: Term) -> LogPosition {
        precondition(term >= last.term, "a primary never writes in an earlier term")
        let position = LogPosition(term: term, sequence: last.sequence + 1)
        apply(LedgerEntry(position: position, event: event))
        return position
    }

    /// As backup: the primary's next entry. The caller has checked that it follows `last`.
    mutating func apply(_ entry: LedgerEntry) {
        last = entry.position
        highestTerm = max(highestTerm, entry.position.term)
        state.apply(entry)
        recentEntries.append(entry)
        recentCost += entry.event.cost
        trimRecentEntries()
    }

    /// The primary's record of a task, while the whole ledger is being copied.
    mutating func insert(_ record: TaskRecord) { state.insert(record) }

    /// The primary's idempotency keys, while the whole ledger is being copied.
    mutating func bind(_ bindings: [KeyBinding]) {
        for binding in bindings { state.bind(binding) }
    }

    /// No entry: a void binding means nothing, at whichever replica it is kept longer.
    mutating func pruneKeys(at now: Instant, upTo limit: Int) { state.pruneKeys(at: now, upTo: limit) }

    /// See `LedgerState`.
    mutating func repairLaneOrder(of id: TaskID) { state.repairLaneOrder(of: id) }

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        state.recordEvictions(upTo: id, counts: counts)
    }

    /// Entries up to `last`, whose effects are in the records of the tasks.
    mutating func restoreRecentEntries(_ entries: [LedgerEntry]) {
        recentEntries.append(contentsOf: entries)
        recentCost += entries.reduce(0) { $0 + $1.event.cost }
    }

    /// Places that a copy in progress has caught up to without entries of its own.
    mutating func skipAhead(to position: LogPosition) {
        recentEntries.removeAll()
        recentCost = 0
        last = position
        highestTerm = max(highestTerm, position.term)
    }

    mutating func markDue(_ id: TaskID) { state.markDue(id) }

    /// What it is committed up to, as far as this replica knows.
    mutating func commit(upTo sequence: UInt64) {
        committed = max(committed, min(sequence, last.sequence))
        trimRecentEntries()
    }

    /// Its primary steps down.
    mutating func recordPrimaryTerm(in term: Term) { lastPrimaryTerm = term }

    /// Refuses lower terms from now on.
    mutating func observeTerm(_ term: Term) { highestTerm = max(highestTerm, term) }

    /// Committed entries are kept only as far as they help others to catch up without a whole copy.
    private mutating func trimRecentEntries() {
        while let first = recentEntries.first, first.position.sequence <= committed,
            recentEntries.count > Limits.recentEntries || recentCost > Limits.recentBytes
        {
            recentCost -= first.event.cost
            recentEntries.removeFirst()
        }
    }

    // MARK: Reading

    /// The entries that may not be committed.
    public var uncommitted: [LedgerEntry] {
        guard let first = recentEntries.first, committed < last.sequence else { return [] }
        return Array(
            recentEntries.dropFirst(Int(max(committed + 1, first.position.sequence) - first.position.sequence)))
    }

    /// The next entries of which nobody was ever told: this process wrote them as primary, and could not commit them. There are none
    /// once a later primary has written here, since that has them, and may have told.
    ///
    /// - Parameter sequence: of the last one that was looked at; it is moved on, by `limit` entries at most.
    /// - Returns: nil: there are no more.
    func unconfirmedEntries(after sequence: inout UInt64, limit: Int) -> [LedgerEntry]? {
        guard let lastPrimaryTerm, lastPrimaryTerm == last.term, let first = recentEntries.first else { return nil }
        let start = max(sequence, committed, first.position.sequence - 1)
        guard start < last.sequence else { return nil }
        sequence = min(start + UInt64(limit), last.sequence)
        let offset = Int(start + 1 - first.position.sequence)
        return recentEntries[offset..<offset + Int(sequence - start)].filter { $0.position.term == lastPrimaryTerm }
    }

    /// Whether `place` is in this history; nil if it is too old to tell.
    func contains(_ position: LogPosition) -> Bool? {
        if position == last || position == .start { return true }
        if position.sequence > last.sequence { return false }
        guard let first = recentEntries.first else { return position.sequence == last.sequence ? false : nil }
        if position.sequence + 1 < first.position.sequence { return nil }
        // The place before the first recent entry: its term is not known any more.
        if position.sequence + 1 == first.position.sequence { return nil }
        return recentEntries[Int(position.sequence - first.position.sequence)].position == position
    }

    /// Whether all entries after `sequence` are held.
    func hasEntries(after sequence: UInt64) -> Bool {
        sequence >= last.sequence || recentEntries.first.map { sequence + 1 >= $0.position.sequence } ?? false
    }

    /// Entries after `sequence`, as many as fit a part, or all; nil if they are not held any more.
    public func entries(after sequence: UInt64, within bound: Bound? = nil) -> [LedgerEntry]? {
        guard sequence < last.sequence else { return [] }
        guard hasEntries(after: sequence), let first = recentEntries.first else { return nil }
        let remaining = recentEntries[Int(sequence + 1 - first.position.sequence)...]
        return Array(bound.map { remaining.firstPart(within: $0, cost: \.event.cost) } ?? remaining)
    }

    /// The place of an entry that is held; nil if it is not.
    func position(at sequence: UInt64) -> LogPosition? {
        if sequence == last.sequence { return last }
        if sequence == 0 { return .start }
        guard let first = recentEntries.first, sequence >= first.position.sequence, sequence < last.sequence else {
            return nil
        }
        return recentEntries[Int(sequence - first.position.sequence)].position
    }
}

extension Limits {
    /// Entries that a primary may have written ahead of what is committed; beyond, submissions are refused.
    public static let uncommittedEntries = 65_536
    public static let uncommittedBytes = 64 << 20
    /// Committed entries that are kept for a backup whose link was down for a moment.
    public static let recentEntries = 16_384
    public static let recentBytes = 8 << 20
}
