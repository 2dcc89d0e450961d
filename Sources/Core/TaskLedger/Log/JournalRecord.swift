public import ApusPrimitives

/// A record that a node writes to its journal about its ledgers. `StoredLedgers` replays the records to rebuild the
/// replicas.
///
/// The codec's tags are stable, because later releases read these records.
public enum JournalRecord: Hashable, Sendable {
    /// Identifies which of the node's copies of a ledger a record's entries were appended to.
    public enum Target: UInt8, Hashable, Sendable {
        /// The node's current replica.
        case held
        /// A full copy that a primary is still sending, which exists alongside the current replica.
        case incoming
    }

    /// The reason for writing a full copy of a ledger.
    public enum Purpose: UInt8, Hashable, Sendable {
        /// The ledger's primary is sending the copy. At the `copyEnds` record, the copy atomically replaces the node's
        /// current replica.
        case incoming
        /// A snapshot of the node's own replica, which allows older journal segments to be deleted.
        case snapshot
    }

    /// Consecutive ledger entries. `committed` is the highest sequence number that was known to be committed when the
    /// record was written.
    case entries(LedgerID, Target, [LedgerEntry], committed: UInt64)
    /// The replica has observed a higher term, and rejects lower terms from now on.
    case seen(LedgerID, Term)
    /// The start of a full copy. Task records follow, interleaved with new entries.
    case copyBegins(LedgerID, Purpose, position: LogPosition, seen: Term)
    /// The ledger's last entries at the start of a full copy, which may be uncommitted. This record directly follows
    /// `copyBegins`. The entries are not applied again, because the copied task records already include their changes.
    case copyTail(LedgerID, Purpose, [LedgerEntry])
    /// A batch of task records in a full copy. The records include the changes of all entries that precede them in the
    /// journal.
    case copyRecords(LedgerID, Purpose, [TaskRecord])
    /// A batch of idempotency keys in a full copy.
    case copyKeys(LedgerID, Purpose, [KeyBinding])
    /// The end of a full copy. Tasks up to `evictedUpTo` may have been evicted, and `counts` has their final statuses.
    case copyEnds(LedgerID, Purpose, committed: UInt64, evictedUpTo: TaskID?, counts: TaskCounts = TaskCounts())
    /// The node has deleted its replica of the ledger.
    case dropped(LedgerID)
    /// The first record in the journal of a new store, written before any peer learns the store's ID. An empty journal
    /// in a store that peers already know therefore means that the store has lost its data.
    case opened

    public var ledger: LedgerID? {
        switch self {
        case .opened: nil
        case .entries(let id, _, _, _), .seen(let id, _), .copyBegins(let id, _, _, _), .copyTail(let id, _, _),
            .copyRecords(let id, _, _), .copyKeys(let id, _, _), .copyEnds(let id, _, _, _, _), .dropped(let id):
            id
        }
    }

    /// Whether the record is a part of a snapshot.
    public var isSnapshotPart: Bool {
        switch self {
        case .copyBegins(_, let purpose, _, _), .copyTail(_, let purpose, _), .copyRecords(_, let purpose, _),
            .copyKeys(_, let purpose, _), .copyEnds(_, let purpose, _, _, _):
            purpose == .snapshot
        case .entries, .seen, .dropped, .opened: false
        }
    }

    /// Calls `visit` for each payload that the record gives to a task, in the order in which they are encoded.
    public func forEachPayload(_ visit: (TaskID, [UInt8]) -> Void) {
        if case .copyRecords(_, _, let records) = self {
            for record in records { visit(record.id, record.spec.payload) }
        }
        guard case .entries(_, _, let entries, _) = self else { return }
        for entry in entries {
            switch entry.event {
            case .accepted(let task), .callbackCreated(_, let task): visit(task.id, task.spec.payload)
            case .acceptedTogether(let tasks): for task in tasks { visit(task.id, task.spec.payload) }
            case .restored(let record): visit(record.id, record.spec.payload)
            case .amended(let id, let change): if case .replaced(let bytes) = change.payload { visit(id, bytes) }
            default: break
            }
        }
    }
}

/// The ledgers of a node, rebuilt by replaying its journal records.
///
/// - Between `handleSnapshotStart` and `handleSnapshotEnd`, each ledger is rewritten while it changes (a fuzzy
///   snapshot), so entries apply to both the old and the new copy. Segments before the snapshot may have been deleted,
///   so entries of an unknown ledger are skipped until its copy starts.
/// - An incomplete snapshot is discarded, because the segments before it still exist.
/// - Any other inconsistency is corruption and makes the ledger unreadable; no record is skipped silently. A later full
///   copy makes the ledger readable again.
public struct StoredLedgers: Sendable {
    /// An inconsistency between journal records that correct operation cannot produce.
    public enum Corruption: Error, Hashable, Sendable, CustomStringConvertible {
        case gap(LedgerID, after: LogPosition, found: LogPosition)
        case missingCopyStart(LedgerID)

        public var description: String {
            switch self {
            case .gap(let id, let last, let found): "ledger \(id) has a gap between entries \(last) and \(found)"
            case .missingCopyStart(let id): "a snapshot of ledger \(id) is missing its first part"
            }
        }
    }

    /// A journal record that cannot be read, which makes its ledger unreadable.
    public struct Unreadable: Hashable, Sendable, CustomStringConvertible {
        public var ledger: LedgerID
        /// The journal segment that contains the record.
        public var segment: UInt64
        public var offset: Int
        public var description: String

        public init(ledger: LedgerID, segment: UInt64, offset: Int, description: String) {
            self.ledger = ledger
            self.segment = segment
            self.offset = offset
            self.description = description
        }
    }

    private struct Stored: Sendable {
        var held: LedgerCopy?
        var incoming: LedgerCopy?
        var snapshot: LedgerCopy?
    }

    private var ledgers: [LedgerID: Stored] = [:]  // Bound: one entry per ledger in the journal.
    private var isInSnapshot = false
    /// The first unreadable record of each ledger.
    private var unreadable: [LedgerID: Unreadable] = [:]  // Bound: one entry per ledger in the journal.
    /// Ledgers whose replay continues although a record was skipped.
    private var ledgersWithGap: Set<LedgerID> = []  // Bound: one entry per ledger in the journal.

    public init() {}

    /// The first unreadable record of each unreadable ledger, sorted by ledger.
    public var unreadableLedgers: [Unreadable] { unreadable.values.indexSorted { $0.ledger < $1.ledger } }

    /// Discards a ledger's state, because the records after an unreadable record cannot rebuild it.
    public mutating func markUnreadable(_ record: Unreadable) {
        ledgers[record.ledger] = nil
        if unreadable[record.ledger] == nil { unreadable[record.ledger] = record }
    }

    /// Lets a ledger's replay continue after a skipped record. The changes in that record are lost.
    public mutating func allowGap(in id: LedgerID) { ledgersWithGap.insert(id) }

    /// The node's replicas, sorted by ledger.
    public var copies: [LedgerCopy] { ledgers.keys.indexSorted().compactMap { ledgers[$0]?.held } }

    public mutating func updatePayload(of task: TaskID, in ledger: LedgerID, _ update: TaskPayload.Update) {
        ledgers[ledger]?.held?.updatePayload(of: task, update)
        ledgers[ledger]?.incoming?.updatePayload(of: task, update)
        ledgers[ledger]?.snapshot?.updatePayload(of: task, update)
    }

    public mutating func handleSnapshotStart() {
        isInSnapshot = true
        for id in ledgers.keys { ledgers[id]?.snapshot = nil }
    }

    public mutating func handleSnapshotEnd() {
        isInSnapshot = false
        for id in ledgers.keys {
            if let snapshot = ledgers[id]?.snapshot {
                ledgers[id]?.held = snapshot
                unreadable[id] = nil
            }
            ledgers[id]?.snapshot = nil
        }
    }

    public mutating func apply(_ record: JournalRecord) throws(Corruption) {
        guard let id = record.ledger else { return }
        // Take the ledger out of the dictionary, so that its copies are uniquely referenced and can be mutated in
        // place.
        var stored = ledgers.removeValue(forKey: id) ?? Stored()
        defer {
            if stored.held != nil { unreadable[id] = nil }
            if stored.held != nil || stored.incoming != nil || stored.snapshot != nil { ledgers[id] = stored }
        }
        switch record {
        case .entries(_, .held, let entries, let committed):
            if stored.held == nil, entries.first?.position.sequence == 1 { stored.held = LedgerCopy(id: id) }
            if stored.held == nil, !isInSnapshot, unreadable[id] == nil, let first = entries.first {
                throw .gap(id, after: .start, found: first.position)
            }
            let allowsGap = ledgersWithGap.contains(id)
            try Self.replayEntries(entries, committedSequence: committed, onto: &stored.held, allowsGap: allowsGap)
            try Self.replayEntries(entries, committedSequence: committed, onto: &stored.snapshot, allowsGap: allowsGap)
        case .entries(_, .incoming, let entries, let committed):
            guard stored.incoming != nil else { throw .missingCopyStart(id) }
            try Self.replayEntries(entries, committedSequence: committed, onto: &stored.incoming)
        case .seen(_, let term):
            if stored.held == nil, !isInSnapshot, unreadable[id] == nil { stored.held = LedgerCopy(id: id) }
            stored.held?.raiseHighestTerm(to: term)
            stored.snapshot?.raiseHighestTerm(to: term)
        case .copyBegins(_, .incoming, let position, let seen):
            stored.incoming = LedgerCopy(id: id, last: position, highestTerm: seen)
        case .copyBegins(_, .snapshot, let position, let seen):
            stored.snapshot = LedgerCopy(id: id, last: position, highestTerm: seen)
        case .copyTail(_, .incoming, let tail):
            guard stored.incoming != nil else { throw .missingCopyStart(id) }
            stored.incoming?.restoreRecentEntries(tail)
        case .copyTail(_, .snapshot, let tail):
            guard stored.snapshot != nil else { throw .missingCopyStart(id) }
            stored.snapshot?.restoreRecentEntries(tail)
        case .copyRecords(_, .incoming, let records):
            guard stored.incoming != nil else { throw .missingCopyStart(id) }
            for record in records { stored.incoming?.insert(record) }
        case .copyRecords(_, .snapshot, let records):
            guard stored.snapshot != nil else { throw .missingCopyStart(id) }
            for record in records { stored.snapshot?.insert(record) }
        case .copyKeys(_, .incoming, let keys):
            guard stored.incoming != nil else { throw .missingCopyStart(id) }
            stored.incoming?.bindKeys(keys)
        case .copyKeys(_, .snapshot, let keys):
            guard stored.snapshot != nil else { throw .missingCopyStart(id) }
            stored.snapshot?.bindKeys(keys)
        case .copyEnds(_, .incoming, let committed, let evictedUpTo, let counts):
            guard var copy = stored.incoming else { throw .missingCopyStart(id) }
            copy.recordEvictions(upTo: evictedUpTo, counts: counts)
            copy.commit(upTo: committed)
            stored.held = copy
            // If a snapshot is in progress, use the copy just received from the primary as this ledger's snapshot. A
            // snapshot never starts while a copy is being received, so all of the copy's records come after the
            // snapshot's start.
            if isInSnapshot { stored.snapshot = copy }
            stored.incoming = nil
        case .copyEnds(_, .snapshot, let committed, let evictedUpTo, let counts):
            guard stored.snapshot != nil else { throw .missingCopyStart(id) }
            stored.snapshot?.recordEvictions(upTo: evictedUpTo, counts: counts)
            stored.snapshot?.commit(upTo: committed)
        case .dropped:
            stored = Stored()
            unreadable[id] = nil
        case .opened:
            break
        }
    }

    private static func replayEntries(
        _ entries: [LedgerEntry], committedSequence: UInt64, onto copy: inout LedgerCopy?, allowsGap: Bool = false
    ) throws(Corruption) {
        guard var held = copy else { return }
        copy = nil
        defer { copy = held }
        for entry in entries {
            if allowsGap, entry.position.sequence > held.last.sequence + 1 {
                held.skipAhead(to: LogPosition(term: held.last.term, sequence: entry.position.sequence - 1))
            }
            guard entry.position.sequence == held.last.sequence + 1, entry.position.term >= held.last.term else {
                throw .gap(held.id, after: held.last, found: entry.position)
            }
            held.apply(entry)
        }
        held.commit(upTo: committedSequence)
    }
}
