public import ApusPrimitives
public import DequeModule

/// One replica of a ledger: the state that results from its entries, and the most recent entries.
///
/// Entries are applied when they arrive, whether or not they are committed, and cannot be rolled back. If a replica's
/// newest entries differ from the primary's, the replica sends those entries to the primary. The replica is then
/// replaced by a full copy of the ledger.
///
/// `recentEntries` holds at least all entries that may be uncommitted, which the primary limits to
/// `Limits.uncommittedEntries`. A replica can therefore always resend these entries, both when it becomes the primary
/// and when its log has diverged.
public struct LedgerCopy: Sendable {
    public let id: LedgerID
    public private(set) var last: LogPosition
    /// The highest term that the replica has observed. Requests from lower terms are rejected.
    public private(set) var highestTerm: Term
    public private(set) var state = LedgerState()
    /// The most recent entries, contiguous and ending at `last`.
    public private(set) var recentEntries: Deque<LedgerEntry> = []
    /// The approximate size of `recentEntries` in bytes.
    public private(set) var recentCost = 0
    /// The size up to which `recentEntries` keeps entries that no follower is waiting for.
    var recentByteLimit = Limits.recentBytes { didSet { trimRecentEntries() } }
    /// The sequence number after which a follower still needs the entries. See `LedgerPrimary.retainUnsentEntries`.
    var retainedAfter = UInt64.max { didSet { if backlogBytes > 0 { trimRecentEntries() } } }
    /// The bytes by which `recentEntries` exceeds its limit, because entries are uncommitted or a follower needs them.
    public var backlogBytes: Int { max(0, recentCost - recentByteLimit) }
    /// The sequence number up to which entries are known to be committed.
    public private(set) var committed: UInt64 = 0
    /// The term in which this process most recently stepped down as the ledger's primary. Nil if the process has never
    /// stepped down.
    private var lastPrimaryTerm: Term?

    public init(id: LedgerID, last: LogPosition = .start, highestTerm: Term = Term(0)) {
        self.id = id
        self.last = last
        self.highestTerm = max(highestTerm, last.term)
    }

    // MARK: Writing

    /// Appends an event as the primary of `term`, and returns the new entry's position.
    public mutating func append(_ event: LedgerEvent, in term: Term) -> LogPosition {
        precondition(term >= last.term, "a primary never writes in an earlier term")
        let position = LogPosition(term: term, sequence: last.sequence + 1)
        apply(LedgerEntry(position: position, event: event))
        return position
    }

    /// Applies the next entry. The caller must have checked that the entry follows `last`.
    mutating func apply(_ entry: LedgerEntry) {
        invariant(
            entry.position.sequence == last.sequence + 1 && entry.position.term >= last.term,
            "entry \(entry.position) of ledger \(id) does not follow \(last)")
        last = entry.position
        highestTerm = max(highestTerm, entry.position.term)
        state.apply(entry)
        recentEntries.append(entry)
        recentCost += entry.event.cost
        trimRecentEntries()
    }

    /// Inserts a task record from a full copy.
    mutating func insert(_ record: TaskRecord) { state.insert(record) }

    /// Inserts idempotency keys from a full copy.
    mutating func bindKeys(_ bindings: [KeyBinding]) {
        for binding in bindings { state.bindKey(binding) }
    }

    /// Removes up to `limit` expired idempotency keys. The removal needs no ledger entry, because an expired key has no
    /// effect on a replica that still stores it.
    mutating func removeExpiredKeys(at now: Instant, upTo limit: Int) { state.removeExpiredKeys(at: now, upTo: limit) }

    /// See `KeyBindings.watch`.
    mutating func watchKeys(of shards: Set<KeyShard>) { state.watchKeys(of: shards) }

    mutating func takeChangedKeys() -> [KeyName] { state.takeChangedKeys() }

    /// Unblocks the task if it is the first unfinished task with its ordering key, and blocks it otherwise.
    mutating func repairOrderingKeyBlocking(of id: TaskID) { state.repairOrderingKeyBlocking(of: id) }

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        state.recordEvictions(upTo: id, counts: counts)
    }

    /// Adds the last entries of a full copy to `recentEntries`. Does not apply them, because the copied task records
    /// already include their changes.
    mutating func restoreRecentEntries(_ entries: [LedgerEntry]) {
        recentEntries.append(contentsOf: entries)
        recentCost += entries.reduce(0) { $0 + $1.event.cost }
    }

    /// Moves `last` forward over missing entries, and discards the recent entries.
    mutating func skipAhead(to position: LogPosition) {
        invariant(position > last, "ledger \(id) skips back from \(last) to \(position)")
        recentEntries.removeAll()
        recentCost = 0
        last = position
        highestTerm = max(highestTerm, position.term)
    }

    mutating func updatePayload(of id: TaskID, _ update: TaskPayload.Update) { state.updatePayload(of: id, update) }

    mutating func markDue(_ id: TaskID) { state.markDue(id) }

    /// Advances the sequence number that this replica knows to be committed.
    mutating func commit(upTo sequence: UInt64) {
        committed = max(committed, min(sequence, last.sequence))
        trimRecentEntries()
    }

    /// Records that this process has stepped down as the primary of `term`.
    mutating func recordStepDown(fromTerm term: Term) {
        (lastPrimaryTerm, retainedAfter) = (term, .max)
        watchKeys(of: [])
    }

    /// Raises the highest observed term, so that lower terms are rejected from now on.
    mutating func raiseHighestTerm(to term: Term) { highestTerm = max(highestTerm, term) }

    /// Drops the oldest committed entries from memory. Keeps a limited number, so that other replicas can catch up
    /// without a full copy.
    private mutating func trimRecentEntries() {
        while !recentEntries.isEmpty, recentEntries.count > Limits.recentEntries || recentCost > recentByteLimit,
            case let first = recentEntries[0].position.sequence, first <= committed,
            first <= retainedAfter || backlogBytes > 2 * Limits.uncommittedBytes
        {
            recentCost -= recentEntries.removeFirst().event.cost
        }
        invariant(committed <= last.sequence, "ledger \(id) is committed up to \(committed), but ends at \(last)")
        invariant(last.term <= highestTerm, "ledger \(id) ends at \(last), but its highest term is \(highestTerm)")
        invariant(
            recentEntries.isEmpty ? recentCost == 0 : recentCost >= 0,
            "\(recentEntries.count) recent entries of ledger \(id) use \(recentCost) bytes")
    }

    // MARK: Reading

    /// The entries that are not known to be committed.
    public var uncommitted: [LedgerEntry] {
        guard let first = recentEntries.first, committed < last.sequence else { return [] }
        return Array(
            recentEntries.dropFirst(Int(max(committed + 1, first.position.sequence) - first.position.sequence)))
    }

    /// Returns the next batch of entries that this process wrote as the primary but could not commit. No client has
    /// received a confirmation for these entries.
    ///
    /// Returns nil if a later primary has written to this replica, because that primary has the entries and may have
    /// confirmed them.
    ///
    /// - Parameter sequence: The last sequence number examined. Each call examines up to `limit` entries and advances
    ///   `sequence`.
    /// - Returns: Nil if there are no more entries.
    func unconfirmedEntries(afterSequence sequence: inout UInt64, limit: Int) -> [LedgerEntry]? {
        guard let lastPrimaryTerm, lastPrimaryTerm == last.term, let first = recentEntries.first else { return nil }
        let start = max(sequence, committed, first.position.sequence - 1)
        guard start < last.sequence else { return nil }
        sequence = min(start + UInt64(limit), last.sequence)
        let offset = Int(start + 1 - first.position.sequence)
        return recentEntries[offset..<offset + Int(sequence - start)].filter { $0.position.term == lastPrimaryTerm }
    }

    /// Returns whether `position` is part of this log, or nil if the position is too old to check.
    func contains(_ position: LogPosition) -> Bool? {
        if position == last || position == .start { return true }
        if position.sequence > last.sequence { return false }
        guard let first = recentEntries.first else { return position.sequence == last.sequence ? false : nil }
        if position.sequence + 1 < first.position.sequence { return nil }
        // The entry at `position` is the one just before `recentEntries`. Its term is no longer known, so the positions
        // cannot be compared.
        if position.sequence + 1 == first.position.sequence { return nil }
        return recentEntries[Int(position.sequence - first.position.sequence)].position == position
    }

    /// Returns whether all entries after `sequence` are still in memory.
    func hasEntries(afterSequence sequence: UInt64) -> Bool {
        sequence >= last.sequence || recentEntries.first.map { sequence + 1 >= $0.position.sequence } ?? false
    }

    /// Returns the entries after `sequence`, limited by `bound` if given. Returns nil if they are no longer in memory.
    public func entries(afterSequence sequence: UInt64, within bound: Bound? = nil) -> [LedgerEntry]? {
        guard sequence < last.sequence else { return [] }
        guard hasEntries(afterSequence: sequence), let first = recentEntries.first else { return nil }
        let remaining = recentEntries[Int(sequence + 1 - first.position.sequence)...]
        return Array(bound.map { remaining.longestPrefix(within: $0, byteSize: \.event.cost) } ?? remaining)
    }
}

extension Limits {
    /// The number of uncommitted entries above which a primary rejects submissions.
    public static let uncommittedEntries = 65_536
    public static let uncommittedBytes = 64 << 20
    /// The number of committed entries kept in memory, so that a replica can catch up after a short disconnect.
    public static let recentEntries = 16_384
    public static let recentBytes = 8 << 20
}
