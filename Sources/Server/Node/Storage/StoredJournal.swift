import ApusEventLoop
package import ApusJournal
package import ApusPrimitives
package import ApusTaskLedger
import ApusWire

/// What the records of a journal add up to: a start and `apus journal inspect` read them in the same way.
///
/// A record that cannot be read closes its own ledger, and the others go on. The node then does not serve that ledger, nor does it count as a
/// copy of it. Its peers give it a new one, if they have one; else an operator decides to go on without the record
/// (`apus journal repair`), which names it in the file `left-out`.
struct StoredJournal {
    /// Lines with a segment and an offset.
    static let leftOutFile = "left-out"

    private(set) var ledgers = StoredLedgers()
    private let leftOut: Set<JournalPosition>
    private let now: Instant
    private let wallClock: UInt64

    /// - Parameter wallClock: in microseconds since 1970, at `now`.
    init(_ volume: any Volume, now: Instant, wallClock: UInt64) throws {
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

    /// Has the next start go on without these records.
    static func leaveOut(_ records: [StoredLedgers.Unreadable], of volume: any Volume) throws {
        let known = String(decoding: try volume.read(leftOutFile, upTo: Limits.leftOutBytes) ?? [], as: UTF8.self)
        let lines = records.map { "\($0.segment) \($0.offset)\n" }.joined()
        try volume.replaceBlocking(leftOutFile, with: Array((known + lines).utf8))
    }

    mutating func replay(_ item: JournalItem) throws {
        switch item {
        case .snapshotBegan: ledgers.handleSnapshotStart()
        case .snapshotEnded: ledgers.handleSnapshotEnd()
        case .record(let bytes, let format, let writtenAt, let position):
            // Ages were measured when it was written: this is that moment on the clock of this process.
            let age = Int64(clamping: wallClock).subtractingReportingOverflow(Int64(clamping: writtenAt))
            let then = now - .microseconds(max(0, age.partialValue))
            var reader = ByteReader(bytes, now: then, format: format)
            func ledgerID() -> LedgerID? {
                var head = ByteReader(bytes, now: then, format: format)
                return try? head.readJournalRecordLedgerID()  // Dropped: the record is read once more, and judged by that.
            }
            // Before it is read: a gap in front of it may be all that is wrong, and its entries are kept.
            let isLeftOut = leftOut.contains(position)
            if isLeftOut, let id = ledgerID() { ledgers.allowGap(in: id) }
            do {
                let record = try reader.readJournalRecord()
                try reader.finish()
                try ledgers.apply(record)
            } catch {
                guard let id = ledgerID() else {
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
    /// The records that a start could not read, and whose ledgers it would close. Changes nothing.
    package static func unreadable(in volume: any Volume, owner: StoreHolder) throws -> [StoredLedgers.Unreadable] {
        var stored = try StoredJournal(volume, now: .zero, wallClock: 0)
        try Journal.replayReadOnly(volume, identity: owner) { try stored.replay($0) }
        return stored.ledgers.unreadableLedgers
    }

    /// The next start goes on without these records. Others hold what is missing, perhaps: so the node's copies count no more, under a new
    /// identity of its store. What no other copy has is offered to the ledgers that there are.
    package static func leaveOut(_ records: [StoredLedgers.Unreadable], of volume: any Volume, seed: UInt64) throws {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes) else { return }
        var identity = try DiskIdentity(bytes)
        identity.journal = identity.journal ?? identity.store
        var random = SeededGenerator(seed: seed)
        identity.store = StoreID(random.next())
        // First the identity: a copy without a record never counts under the old one.
        try volume.replaceBlocking(identityFile, with: identity.fileBytes())
        try StoredJournal.leaveOut(records, of: volume)
    }
}

extension Limits {
    /// The file `node`.
    static let identityBytes = 4096
    /// The file `left-out`.
    fileprivate static let leftOutBytes = 1 << 20
}
