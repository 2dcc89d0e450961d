public import ApusPrimitives

/// The receiving side of one ledger's replication, on a secondary or a learner (rule R2).
///
/// - If an append request has a current term and its `previous` position matches the log, its entries are appended, and
///   the reply is `held`. Entries that are resent after a broken link are skipped.
/// - An append request that does not match gets the reply `mismatch`, with the replica's possibly uncommitted entries.
///   The primary then either continues from `last`, or adopts those entries and sends a full copy.
/// - Copy requests build a new copy alongside the current one, and the last chunk replaces the current copy atomically.
///   A listed replica therefore never holds less than it has acknowledged. Delayed chunks from an earlier link are
///   rejected: a chunk of another copy, or a chunk of this term that ends before `last`.
/// - `sealTerms` makes the replica reject earlier terms, and is called when an installed view gives the ledger a higher
///   term. A Paxos promise never seals a term, because the ballot may fail.
///
/// The caller is responsible for durability. It writes the resulting `JournalRecord`s, and sends the reply only once
/// they are as durable as the settings require.
public struct Replica: Sendable {
    public private(set) var copy: LedgerCopy
    public private(set) var incoming: LedgerCopy?
    /// The previous ledger state, after a full copy from the primary has replaced it. Nil if there is none. The state
    /// is kept so that the caller can release it later, because deallocating a million tasks is slow.
    private var superseded: LedgerCopy?
    /// The `CopyRequest.number` of the full copy that is being received.
    private var incomingNumber: UInt64 = 0
    /// Whether a primary is sending a full copy.
    public var isReceiving: Bool { incoming != nil }
    /// The term of the last primary to which this replica replied. The replica must not be deleted during this term,
    /// even if no view lists it, because that primary may rely on the acknowledged entries.
    public private(set) var followedTerm = Term(0)

    public init(id: LedgerID) { copy = LedgerCopy(id: id) }

    /// Creates a replica from the copy that a primary keeps when it steps down.
    public init(_ copy: LedgerCopy) { self.copy = copy }

    /// Creates a replica from ledger data that was read from disk after a restart. Replies are not recorded on disk, so
    /// the replica assumes that it has replied to the primary of the highest term that it has seen.
    public init(recovered copy: LedgerCopy) {
        self.copy = copy
        followedTerm = copy.highestTerm
    }

    public mutating func sealTerms(below term: Term, into records: inout [JournalRecord]) {
        guard term > copy.highestTerm else { return }
        copy.raiseHighestTerm(to: term)
        records.append(.seen(copy.id, term))
    }

    public mutating func handle(_ request: AppendRequest, into records: inout [JournalRecord]) -> ReplicaReply {
        guard request.term >= copy.highestTerm else { return .sealed(copy.highestTerm) }
        sealTerms(below: request.term, into: &records)
        followedTerm = request.term
        let (lastBefore, committedBefore) = (copy.last, copy.committed)
        defer {
            invariant(
                copy.last >= lastBefore && copy.committed >= committedBefore,
                "an append moved the replica of ledger \(copy.id) back from \(lastBefore), committed \(committedBefore)"
            )
            assertFollowedTermIsHighest()
        }
        // A request without entries means that the primary is probing this replica's log position. Discard any partly
        // received full copy of the ledger, because its remaining chunks may have been lost.
        if request.entries.isEmpty { incoming = nil }
        if var partialCopy = incoming, partialCopy.highestTerm == request.term, request.previous == partialCopy.last {
            incoming = nil  // Keep the reference unique to avoid copy-on-write.
            var appended: [LedgerEntry] = []
            for entry in request.entries where isNextEntry(entry, after: partialCopy.last, inTerm: request.term) {
                partialCopy.apply(entry)
                appended.append(entry)
            }
            incoming = partialCopy
            if !appended.isEmpty {
                records.append(.entries(copy.id, .incoming, appended, committed: partialCopy.committed))
            }
            return .copying
        }
        guard copy.contains(request.previous) == true else { return mismatchReply(to: request) }
        var appended: [LedgerEntry] = []
        defer {
            if !appended.isEmpty { records.append(.entries(copy.id, .held, appended, committed: copy.committed)) }
        }
        for entry in request.entries {
            if isNextEntry(entry, after: copy.last, inTerm: request.term) {
                copy.apply(entry)
                appended.append(entry)
            } else if copy.contains(entry.position) != true {
                return mismatchReply(to: request)
            }
        }
        // Report a mismatch if this replica's log continues past the request's last entry and ends in an earlier term.
        // Those extra entries came from a former primary, so the logs have diverged.
        if let end = request.entries.last?.position, end != copy.last, copy.last.term < request.term {
            return mismatchReply(to: request)
        }
        if request.entries.isEmpty, request.previous != copy.last { return mismatchReply(to: request) }
        copy.commit(upTo: request.committed)
        return .held(copy.last)
    }

    public mutating func handle(_ request: CopyRequest, into records: inout [JournalRecord]) -> ReplicaReply {
        guard request.term >= copy.highestTerm else { return .sealed(copy.highestTerm) }
        sealTerms(below: request.term, into: &records)
        followedTerm = request.term
        defer { assertFollowedTermIsHighest() }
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
        partialCopy.bindKeys(request.keys)
        if !request.keys.isEmpty { records.append(.copyKeys(copy.id, .incoming, request.keys)) }
        if !request.records.isEmpty { records.append(.copyRecords(copy.id, .incoming, request.records)) }
        guard request.isLast else {
            incoming = partialCopy
            return .copying
        }
        partialCopy.commit(upTo: request.committed)
        partialCopy.recordEvictions(upTo: request.evictedUpTo, counts: request.evictedCounts)
        invariant(
            copy.last.term < request.term || partialCopy.last >= copy.last,
            "a full copy of ledger \(copy.id) up to \(partialCopy.last) drops its own primary's entries up to \(copy.last)"
        )
        superseded = copy
        copy = partialCopy
        records.append(
            .copyEnds(
                copy.id, .incoming, committed: request.committed, evictedUpTo: request.evictedUpTo,
                counts: request.evictedCounts))
        return .held(copy.last)
    }

    /// Asserts that the highest term that the replica has seen equals the term of the last primary that it replied to.
    /// This ensures that the replica rejects earlier terms, even after a full copy has replaced its state.
    @inline(__always)
    private func assertFollowedTermIsHighest() {
        invariant(
            copy.highestTerm == followedTerm,
            "the replica of ledger \(copy.id) follows term \(followedTerm), but its highest term is \(copy.highestTerm)"
        )
    }

    /// Discards the incoming copy after the primary has stopped sending it.
    public mutating func discardIncomingCopy() { incoming = nil }

    public mutating func updatePayload(of id: TaskID, _ update: TaskPayload.Update) {
        copy.updatePayload(of: id, update)
        incoming?.updatePayload(of: id, update)
    }

    public mutating func limitRecentEntries(toBytes bytes: Int) {
        copy.recentByteLimit = bytes
        incoming?.recentByteLimit = bytes
    }

    public mutating func removeExpiredKeys(at now: Instant, upTo limit: Int) {
        copy.removeExpiredKeys(at: now, upTo: limit)
    }

    public var hasSuperseded: Bool { superseded != nil }

    public mutating func takeSupersededCopy() -> LedgerCopy? { superseded.take() }

    /// Returns the entries after `sequence` that are not known to be committed, limited to the size of one message.
    /// `isWhole` is true if they reach the end of the log.
    public func uncommittedEntries(after sequence: UInt64) -> (entries: [LedgerEntry], isWhole: Bool) {
        let start = max(sequence, copy.committed)
        // Start no earlier than the first entry in memory. A replica that received a full copy of the ledger has no
        // entries from before that copy.
        let first = copy.recentEntries.first.map { $0.position.sequence - 1 } ?? start
        let entries = copy.entries(afterSequence: max(start, first), within: .offer) ?? []
        return (entries, (entries.last?.position ?? copy.last) >= copy.last)
    }

    /// Returns whether a chunk of a full copy is older than this replica's log. A primary's log only grows, so a chunk
    /// of the same term with an earlier position must have been delayed.
    private func isOutdated(_ request: CopyRequest) -> Bool {
        copy.last.term == request.term && request.position < copy.last
    }

    private func isNextEntry(_ entry: LedgerEntry, after last: LogPosition, inTerm term: Term) -> Bool {
        entry.position.sequence == last.sequence + 1 && entry.position.term >= last.term && entry.position.term <= term
    }

    private func mismatchReply(to request: AppendRequest) -> ReplicaReply {
        let (entries, isWhole) = uncommittedEntries(after: request.offerAfter)
        return .mismatch(last: copy.last, tail: entries, isComplete: isWhole)
    }
}

extension Bound {
    /// The size limit for one message in which a replica sends entries that the primary may lack.
    public static let offer = Bound(bytes: 128 << 10)
    /// The size limit for the entries of one append request.
    public static let append = Bound(bytes: 64 << 10)
    /// The size limit for the records and keys in one chunk of a full copy.
    public static let copy = Bound(bytes: 128 << 10)
}
