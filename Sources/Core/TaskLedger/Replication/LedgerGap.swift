public import ApusPrimitives

/// A place in a ledger's log at which committed entries may be missing. A new primary records a gap if its replica may
/// be incomplete: after a forced recovery, or after a restart while the ledger had too few replicas.
///
/// A gap serves two purposes when an older replica returns:
/// - A replica that has committed entries beyond the gap sends its tasks to the primary (`OrphanedCopy`), before it is
///   overwritten or deleted.
/// - Normally, a ledger does not take back a task that is older than a task it has purged. It does take back, once, each
///   task that was created between its newest task and the time of the gap.
///
/// A ledger keeps its newest `Limits.ledgerGaps` gaps for 30 days. They are stored like idempotency keys, so that every
/// replica and snapshot has them.
public struct LedgerGap: Hashable, Sendable {
    /// The sequence number of the last entry that the new primary had.
    public var lastSequence: UInt64
    /// The wall-clock time at which the primary took over, in milliseconds since 1970.
    public var milliseconds: UInt64

    public init(lastSequence: UInt64, milliseconds: UInt64) {
        self.lastSequence = lastSequence
        self.milliseconds = milliseconds
    }
}

extension OwnedLedger {
    mutating func recordGap(at now: Instant, timestamp: Timestamp) {
        let names = OrphanedCopy.gapMarkerKeys(of: primary.id)
        let expiries = names.map { primary.state.keys[$0]?.expiresAt }
        let slot = expiries.firstIndex(of: nil) ?? expiries.firstIndex(of: expiries.compactMap(\.self).min()) ?? 0
        let newest = [primary.state.tasks.newest, primary.state.evictions.highestID].compactMap(\.self).max()
        rebindKey(
            names[slot], to: newest ?? TaskID(high: 0, low: 0),
            body: BodyDigest(high: UInt64(clamping: timestamp.milliseconds), low: primary.copy.last.sequence + 1),
            until: now + Limits.adoptionMarkerRetention)
    }
}

extension LedgerState {
    /// Returns whether the task was created during one of the ledger's gaps.
    func mayHaveLostTask(_ id: TaskID, in ledger: LedgerID, at now: Instant) -> Bool {
        OrphanedCopy.gapMarkerKeys(of: ledger).compactMap { keys[$0] }.contains { marker in
            marker.expiresAt > now && id > marker.task
                && UInt64(clamping: id.createdAt.milliseconds) <= marker.body.high
        }
    }
}

extension LedgerCopy {
    /// The gaps that this replica's log records. Omits a gap that Apus 1.3 wrote, which has no sequence number.
    public var gaps: [LedgerGap] {
        OrphanedCopy.gapMarkerKeys(of: id).compactMap { state.keys[$0]?.body }.filter { $0.low > 0 }.map {
            LedgerGap(lastSequence: $0.low - 1, milliseconds: $0.high)
        }
    }

    /// Returns whether this replica has committed entries that a primary with these gaps lacks.
    public func hasCommittedEntries(missingAt primaryGaps: [LedgerGap]) -> Bool {
        primaryGaps.contains { committed > $0.lastSequence && !gaps.contains($0) }
    }
}

extension Limits {
    /// The number of gaps that a ledger remembers.
    public static let ledgerGaps = 4
    /// The minimum jump in a ledger's term that identifies a forced failover. An ordinary failover raises the term by
    /// much less.
    public static let forcedFailoverTermGap: UInt64 = 10_000
}
