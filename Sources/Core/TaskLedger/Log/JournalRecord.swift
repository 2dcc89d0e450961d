public import ApusPrimitives

/// What a node writes down about its ledgers. `StoredLedgers` folds these, in their order, back to the copies.
///
/// The tags in the codec are stable: these are read by later versions of the program.
public enum JournalRecord: Hashable, Sendable {
    /// What the entries were added to.
    public enum Target: UInt8, Hashable, Sendable {
        /// The copy that counts.
        case held
        /// The copy that a primary is sending, beside the one that counts.
        case incoming
    }

    /// Why a whole copy is written.
    public enum Purpose: UInt8, Hashable, Sendable {
        /// A primary sends it: it replaces the copy that counts with `copyEnds`, at once.
        case incoming
        /// The node's own copy, so that older segments of the journal can go.
        case snapshot
    }

    /// Contiguous entries, and up to where the ledger was known to be committed then.
    case entries(LedgerID, Target, [LedgerEntry], committed: UInt64)
    /// A term above any before it was seen: lower ones are refused.
    case seen(LedgerID, Term)
    /// Records of the tasks follow, with entries in between.
    case copyBegins(LedgerID, Purpose, position: LogPosition, seen: Term)
    /// Right after `copyBegins`: entries up to its place that may not be committed; their effects are in the records.
    case copyTail(LedgerID, Purpose, [LedgerEntry])
    /// Tasks as they were when this was written, all entries written before included.
    case copyRecords(LedgerID, Purpose, [TaskRecord])
    /// Idempotency keys as they were when this was written.
    case copyKeys(LedgerID, Purpose, [KeyBinding])
    /// Tasks up to `forgottenUpTo` may have been in the ledger, and been forgotten; `counts` says how those had ended.
    case copyEnds(LedgerID, Purpose, committed: UInt64, evictedUpTo: TaskID?, counts: TaskCounts = TaskCounts())
    /// The node keeps nothing of the ledger any more.
    case dropped(LedgerID)
    /// The store begins: written before anybody hears of it, so that an empty journal is known to be a lost one.
    case opened

    public var ledger: LedgerID? {
        switch self {
        case .opened: nil
        case .entries(let id, _, _, _), .seen(let id, _), .copyBegins(let id, _, _, _), .copyTail(let id, _, _),
            .copyRecords(let id, _, _), .copyKeys(let id, _, _), .copyEnds(let id, _, _, _, _), .dropped(let id):
            id
        }
    }
}

/// The ledgers of a node, as its journal's records add up to them.
///
/// - Between `snapshotBegan` and `snapshotEnded` each ledger is written anew while it changes: entries apply to the old copy
///   and to the one that is being written (a fuzzy snapshot). What the journal held before the mark may be gone, so entries
///   of a ledger that is not known yet are passed over until its own copy begins.
/// - A snapshot without an end is discarded: the segments before it are there.
/// - Everything else that does not fit is damage, and closes its ledger: nothing is skipped in silence. What is written of the ledger as a
///   whole later opens it again.
public struct StoredLedgers: Sendable {
    /// The journal holds what its writer cannot have written.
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

    /// A record that cannot be read, and so closes its ledger.
    public struct Unreadable: Hashable, Sendable, CustomStringConvertible {
        public var ledger: LedgerID
        /// Where it stands in the journal.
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

    private var ledgers: [LedgerID: Stored] = [:]  // Bound: ledgers of the journal.
    private var isInSnapshot = false
    /// The first record of each ledger that cannot be read.
    private var unreadable: [LedgerID: Unreadable] = [:]  // Bound: ledgers of the journal.
    /// Ledgers that go on without a record.
    private var ledgersWithGap: Set<LedgerID> = []  // Bound: ledgers of the journal.

    public init() {}

    /// Ascending by ledger.
    public var unreadableLedgers: [Unreadable] { unreadable.values.sorted { $0.ledger < $1.ledger } }

    /// The ledger cannot be told any more by what follows.
    public mutating func markUnreadable(_ record: Unreadable) {
        ledgers[record.ledger] = nil
        if unreadable[record.ledger] == nil { unreadable[record.ledger] = record }
    }

    /// The ledger goes on without a record: what that told is missing.
    public mutating func allowGap(in id: LedgerID) { ledgersWithGap.insert(id) }

    /// What the node holds, ascending by ledger.
    public var copies: [LedgerCopy] { ledgers.keys.sorted().compactMap { ledgers[$0]?.held } }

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
        // Taken out, so that a copy has one reference and is changed in place.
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
            try Self.add(entries, committed, to: &stored.held, allowsGap: allowsGap)
            try Self.add(entries, committed, to: &stored.snapshot, allowsGap: allowsGap)
        case .entries(_, .incoming, let entries, let committed):
            guard stored.incoming != nil else { throw .missingCopyStart(id) }
            try Self.add(entries, committed, to: &stored.incoming)
        case .seen(_, let term):
            if stored.held == nil, !isInSnapshot, unreadable[id] == nil { stored.held = LedgerCopy(id: id) }
            stored.held?.observeTerm(term)
            stored.snapshot?.observeTerm(term)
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
            stored.incoming?.bind(keys)
        case .copyKeys(_, .snapshot, let keys):
            guard stored.snapshot != nil else { throw .missingCopyStart(id) }
            stored.snapshot?.bind(keys)
        case .copyEnds(_, .incoming, let committed, let evictedUpTo, let counts):
            guard var copy = stored.incoming else { throw .missingCopyStart(id) }
            copy.recordEvictions(upTo: evictedUpTo, counts: counts)
            copy.commit(upTo: committed)
            stored.held = copy
            // It was written whole since the mark, or the snapshot would not have begun.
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

    private static func add(
        _ entries: [LedgerEntry], _ committed: UInt64, to copy: inout LedgerCopy?, allowsGap: Bool = false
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
        held.commit(upTo: committed)
    }
}
