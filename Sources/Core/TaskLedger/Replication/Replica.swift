public import ApusPrimitives

/// A ledger that this node backs up, or is about to (rule R2).
///
/// - `append` from a term at least as high as any seen, whose `previous` is `last`: takes the entries, answers `held`.
///   Entries that it holds already (sent again after a broken link) are skipped.
/// - `append` that does not fit: answers `mismatch` with the tail that may not be committed; the primary either knows
///   `last` and continues from there, or adopts the tail and sends a whole copy.
/// - `copy`: gathers a new copy beside the old one, which stays what counts until the last chunk has come; then the new
///   one replaces it at once. So a listed replica never holds less than it has acknowledged. What an earlier link still
///   delivers after a later one is no part of it: a chunk of another copy, or one of this term that ends before `last`.
/// - `seal`: a view was installed that gives the ledger a higher term. Never at a promise: a ballot may fail.
///
/// Durability is the caller's: what has to be written down comes as `JournalRecord`s, and an answer may be sent once they
/// are as durable as the settings demand.
public struct Replica: Sendable {
    public private(set) var copy: LedgerCopy
    private var incoming: LedgerCopy?
    /// What a whole copy has replaced: to give back a million tasks takes long, and nobody has to wait for it.
    private var superseded: LedgerCopy?
    /// Of the copy that is `incoming`.
    private var incomingNumber: UInt64 = 0
    /// A primary is sending a whole copy.
    public var isReceiving: Bool { incoming != nil }
    /// The term of the last primary that it answered. That primary may count on what it was told, listed or not: such a
    /// copy is not dropped as long as the ledger is in this term.
    public private(set) var followedTerm = Term(0)

    public init(id: LedgerID) { copy = LedgerCopy(id: id) }

    /// What an old primary keeps when it steps down.
    public init(_ copy: LedgerCopy) { self.copy = copy }

    /// What was read from the disk. Who was told what is not known any more: it may have been the primary of the highest
    /// term that was seen.
    public init(recovered copy: LedgerCopy) {
        self.copy = copy
        followedTerm = copy.highestTerm
    }

    public mutating func seal(_ term: Term, into records: inout [JournalRecord]) {
        guard term > copy.highestTerm else { return }
        copy.observeTerm(term)
        records.append(.seen(copy.id, term))
    }

    public mutating func handle(_ request: AppendRequest, into records: inout [JournalRecord]) -> ReplicaReply {
        guard request.term >= copy.highestTerm else { return .sealed(copy.highestTerm) }
        seal(request.term, into: &records)
        followedTerm = request.term
        // A request without entries asks what counts; the rest of a copy that was on its way may be lost.
        if request.entries.isEmpty { incoming = nil }
        if var partialCopy = incoming, partialCopy.highestTerm == request.term, request.previous == partialCopy.last {
            incoming = nil  // One reference: else every change would copy all of it.
            var appended: [LedgerEntry] = []
            for entry in request.entries where isNextEntry(entry, partialCopy.last, request.term) {
                partialCopy.apply(entry)
                appended.append(entry)
            }
            incoming = partialCopy
            if !appended.isEmpty {
                records.append(.entries(copy.id, .incoming, appended, committed: partialCopy.committed))
            }
            return .copying
        }
        guard copy.contains(request.previous) == true else { return mismatchReply(request) }
        var appended: [LedgerEntry] = []
        defer {
            if !appended.isEmpty { records.append(.entries(copy.id, .held, appended, committed: copy.committed)) }
        }
        for entry in request.entries {
            if isNextEntry(entry, copy.last, request.term) {
                copy.apply(entry)
                appended.append(entry)
            } else if copy.contains(entry.position) != true {
                return mismatchReply(request)
            }
        }
        // Entries of its own after the last one sent are another history, unless nothing was said about them yet.
        if let end = request.entries.last?.position, end != copy.last, copy.last.term < request.term {
            return mismatchReply(request)
        }
        if request.entries.isEmpty, request.previous != copy.last { return mismatchReply(request) }
        copy.commit(upTo: request.committed)
        return .held(copy.last)
    }

    public mutating func handle(_ request: CopyRequest, into records: inout [JournalRecord]) -> ReplicaReply {
        guard request.term >= copy.highestTerm else { return .sealed(copy.highestTerm) }
        seal(request.term, into: &records)
        followedTerm = request.term
        guard !isOutdated(request) else { return .mismatch(last: copy.last, tail: [], isComplete: true) }
        if request.isFirst {
            incomingNumber = request.number
            incoming = LedgerCopy(id: copy.id, last: request.position, highestTerm: request.term)
            records.append(.copyBegins(copy.id, .incoming, position: request.position, seen: request.term))
        }
        guard var partialCopy = incoming, partialCopy.highestTerm == request.term, incomingNumber == request.number,
            partialCopy.last == request.position
        else {
            incoming = nil
            return .mismatch(last: copy.last, tail: [], isComplete: true)
        }
        incoming = nil
        for record in request.records { partialCopy.insert(record) }
        partialCopy.bind(request.keys)
        if !request.keys.isEmpty { records.append(.copyKeys(copy.id, .incoming, request.keys)) }
        if !request.records.isEmpty { records.append(.copyRecords(copy.id, .incoming, request.records)) }
        guard request.isLast else {
            incoming = partialCopy
            return .copying
        }
        partialCopy.commit(upTo: request.committed)
        partialCopy.recordEvictions(upTo: request.evictedUpTo, counts: request.evictedCounts)
        superseded = copy
        copy = partialCopy
        records.append(
            .copyEnds(
                copy.id, .incoming, committed: request.committed, evictedUpTo: request.evictedUpTo,
                counts: request.evictedCounts))
        return .held(copy.last)
    }

    /// The primary has given up sending a whole copy.
    public mutating func abandonIncoming() { incoming = nil }

    public var hasSuperseded: Bool { superseded != nil }

    public mutating func takeSuperseded() -> LedgerCopy? { superseded.take() }

    /// What is held and not known to be committed, after `sequence`: of at most one frame.
    public func tail(after sequence: UInt64) -> (entries: [LedgerEntry], isWhole: Bool) {
        let start = max(sequence, copy.committed)
        // After a whole copy, what came before it is not held as entries.
        let first = copy.recentEntries.first.map { $0.position.sequence - 1 } ?? start
        let entries = copy.entries(after: max(start, first), within: .offer) ?? []
        return (entries, (entries.last?.position ?? copy.last) >= copy.last)
    }

    /// A primary's log only grows: a copy that ends before what is held from the same term was sent before that.
    private func isOutdated(_ request: CopyRequest) -> Bool {
        return copy.last.term == request.term && request.position < copy.last
    }

    private func isNextEntry(_ entry: LedgerEntry, _ last: LogPosition, _ term: Term) -> Bool {
        entry.position.sequence == last.sequence + 1 && entry.position.term >= last.term && entry.position.term <= term
    }

    private func mismatchReply(_ request: AppendRequest) -> ReplicaReply {
        let (entries, isWhole) = tail(after: request.offerAfter)
        return .mismatch(last: copy.last, tail: entries, isComplete: isWhole)
    }
}

extension Bound {
    /// Entries of one offered tail.
    public static let offer = Bound(bytes: 128 << 10)
    /// Entries of one append request.
    public static let append = Bound(bytes: 64 << 10)
    /// Records and keys of one chunk of a copy.
    public static let copy = Bound(bytes: 128 << 10)
}
