package import ApusJournal
package import ApusPrimitives
package import ApusTaskLedger
import ApusWire

/// Rebuilds the ledgers from the records of a journal. Node startup and `apus journal inspect` share this code.
///
/// An unreadable record takes only its own ledger offline: the node neither serves that ledger nor counts as one of its
/// replicas. If a peer has a copy of the ledger, the peer sends that copy to this node. Otherwise, an operator can skip
/// the record with `apus journal repair`, which adds the record's position to the file `left-out`.
struct StoredJournal {
    /// The file that lists the skipped records, each as a line with a segment number and an offset.
    static let leftOutFile = "left-out"

    private(set) var ledgers = StoredLedgers()
    private(set) var payloads: PayloadCache
    /// Whether the records belong to a snapshot that was never finished. Its parts are skipped, because they would
    /// build a second copy of every ledger in memory.
    private var isInIncompleteSnapshot = false
    private let leftOut: Set<JournalPosition>
    private let now: Instant
    private let wallClock: UInt64

    /// Reads the list of skipped records.
    ///
    /// - Parameter wallClock: The wall-clock time at `now`, in microseconds since 1970.
    init(_ volume: any Volume, now: Instant, wallClock: UInt64, payloads: PayloadCache) throws {
        self.payloads = payloads
        self.now = now
        self.wallClock = wallClock
        let lines = String(decoding: try volume.read(Self.leftOutFile, upTo: Limits.leftOutBytes) ?? [], as: UTF8.self)
        leftOut = Set(
            lines.split(separator: "\n").compactMap { line in
                let parts = line.split(separator: " ")
                guard parts.count == 2, let segment = UInt64(parts[0]), let offset = Int(parts[1]) else { return nil }
                return JournalPosition(segment: segment, offset: offset)
            })
    }

    /// Marks records to be skipped at the next start.
    static func markRecordsSkipped(_ records: [StoredLedgers.Unreadable], in volume: any Volume) throws {
        let known = String(decoding: try volume.read(leftOutFile, upTo: Limits.leftOutBytes) ?? [], as: UTF8.self)
        let lines = records.map { "\($0.segment) \($0.offset)\n" }.joined()
        try volume.replaceBlocking(leftOutFile, with: Array((known + lines).utf8))
    }

    mutating func replay(_ item: JournalItem) throws {
        switch item {
        case .snapshotBegan(_, let isComplete):
            isInIncompleteSnapshot = !isComplete
            ledgers.handleSnapshotStart()
        case .snapshotEnded: ledgers.handleSnapshotEnd()
        case .record(let bytes, let format, let writtenAt, let position):
            // The record stores times as ages relative to the moment when it was written. To decode them, convert that
            // moment from wall-clock time to this process's monotonic clock.
            let age = Int64(clamping: wallClock).subtractingReportingOverflow(Int64(clamping: writtenAt))
            let then = now - .microseconds(max(0, age.partialValue))
            var reader = ByteReader(bytes, now: then, format: format)
            func decodeLedgerID() -> LedgerID? {
                var head = ByteReader(bytes, now: then, format: format)
                // Dropped: a decoding error, because decoding the full record reports the same error.
                return try? head.readJournalRecordLedgerID()
            }
            // If an operator marked this record to be skipped, first allow a gap in its ledger's log, and then try to
            // apply the record anyway. The record's entries are then kept if the only problem was that earlier entries
            // are missing.
            let isLeftOut = leftOut.contains(position)
            if isLeftOut, let id = decodeLedgerID() { ledgers.allowGap(in: id) }
            do {
                let record = try reader.readJournalRecord()
                try reader.skipFieldsAndRequireEnd()
                if isInIncompleteSnapshot, record.isSnapshotPart { return }
                try ledgers.apply(record)
                let written = payloads.largePayloads(of: record, encodedAs: bytes)
                payloads.recordWrite(of: written, at: position, firstSegment: 0) {
                    ledgers.updatePayload(of: $0, in: $1, $2)
                }
            } catch {
                guard let id = decodeLedgerID() else {
                    throw StoredNodeError(
                        "the journal record at \(position) is invalid (\(error)); run `apus journal inspect` to examine the "
                            + "journal, or `apus journal repair` to set it aside")
                }
                if isLeftOut { return }
                ledgers.markUnreadable(
                    StoredLedgers.Unreadable(
                        ledger: id, segment: position.segment, offset: position.offset,
                        description: "the record at \(position) cannot be read (\(error))"))
            }
        }
    }
}

extension StoredNode {
    /// Returns the unreadable records that would take ledgers offline at startup. Modifies nothing.
    package static func unreadableRecords(in volume: any Volume, owner: StoreHolder) throws -> [StoredLedgers
        .Unreadable]
    {
        var stored = try StoredJournal(
            volume, now: .zero, wallClock: 0,
            payloads: PayloadCache(minimumBytes: Limits.diskPayloadBytes, capacityBytes: 0))
        try Journal.replayReadOnly(volume, identity: owner) { try stored.replay($0) }
        return stored.ledgers.unreadableLedgers
    }
}

extension Limits {
    /// The size limit for the identity file, which is named `node`.
    static let identityBytes = 4096
    /// The size limit for the file `left-out`, which lists the journal records to skip.
    fileprivate static let leftOutBytes = 1 << 20
}
