import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Writes the records of this node's ledgers to the journal, and reports when they are durable.
///
/// One journal holds all ledgers of the node, both owned ledgers and secondaries, so they share each disk sync. The
/// writer periodically writes a snapshot, in parts and while the ledgers change, so that old segments can be deleted.
/// Disk usage therefore follows the live tasks, not the history.
actor LedgerWriter: NodeActor {
    nonisolated let node: NodeContext

    let journal: Journal
    private let isNew: Bool
    private var maintenanceTimer: (any ScheduledAction)?
    private var isClosed = false
    /// Whether the journal has rejected a record. Once true, no further records are written.
    private var hasDroppedRecord = false
    /// The snapshot in progress, or nil if there is none.
    private var snapshot: SnapshotWriter?
    private var payloads: PayloadCache
    private var space = SnapshotSpace()
    private var isMeasuringSpace = false

    init(_ node: NodeContext, recovered: RecoveredJournal, payloads: PayloadCache) {
        self.payloads = payloads
        self.node = node
        isNew = recovered.isNew
        journal = Journal(
            recovered, on: node.platform.volume, scheduler: node.scheduler,
            settings: JournalSettings(
                sync: node.configuration.sync,
                segmentBytes: min(
                    node.configuration.journalSegmentBytes, node.configuration.memoryBudget?.segmentBytes ?? .max)),
            observe: { [node] event in node.ledgerWriter.onLoop { $0.handleJournalEvent(event) } })
    }

    /// Starts the writer, and returns once the journal exists on disk. The node must not announce its store ID to peers
    /// before this function returns.
    func open() async {
        if isNew {
            // The next start takes a journal without records for a damaged one.
            journal.syncNextWrite()
            write([.opened])
            await withCheckedContinuation { continuation in journal.whenDurable { _ in continuation.resume() } }
        }
        node.queue.onLoop { $0.capacity.runMaintenance(on: $0) }
        scheduleMaintenance()
    }

    /// Closes the journal. On return, all records are durable unless the journal has failed.
    func close() async {
        guard !isClosed else { return }
        isClosed = true
        maintenanceTimer?.cancel()
        let isDurable = await withCheckedContinuation { continuation in
            journal.close { continuation.resume(returning: $0) }
        }
        if !isDurable { node.logger.error("could not flush the journal during shutdown") }
    }

    /// Whether the disk is full. New tasks are then rejected, but reserved space remains for the outcomes of running
    /// tasks.
    var isFull: Bool { journal.isFull || space.isShort }
    /// Whether the journal can still write, but needs the remaining disk space for its next snapshot.
    var isShortOfSpace: Bool { space.isShort && !journal.isFull }
    /// Whether the write backlog is large enough that background writes should wait.
    var isBehind: Bool { journal.status.bufferedBytes > Limits.journalBacklogBytes }
    /// Whether the write backlog exceeds the journal's congestion threshold.
    var isCongested: Bool { journal.isCongested }
    var status: JournalStatus { journal.status }

    private func handleJournalEvent(_ event: JournalEvent) {
        switch event {
        case .failed(let error):
            // After a failed sync, the disk's contents are unknown, so the process must not continue.
            node.logger.critical("cannot write the journal", metadata: ["error": "\(error)"])
            node.core.requestStop(reason: "cannot write the journal: \(error)")
        case .full(let error):
            node.logger.error("the disk is full; rejecting new tasks", metadata: ["error": "\(error)"])
        case .spaceAvailable:
            node.logger.info("disk space is available again")
        case .clockCorrectionFailed(let error):
            node.ignore(
                "cannot record a system clock change in the journal (\(error))", at: .journalDates,
                effect: "task ages may be wrong after a restart")
        case .damaged(let damage):
            node.scrubber.onLoop { $0.recordRepair(of: damage, by: "is rewriting its journal") }
        case .snapshotEnded(let superseded):
            space.liveBytesAtLastSnapshot = space.liveBytes
            node.logger.debug("snapshot written", metadata: ["superseded": "\(superseded)"])
        }
    }

    // MARK: Writing

    func write(_ records: [JournalRecord]) {
        guard !isClosed else { return }
        let liveBytes = space.liveBytes
        for record in records { appendInParts(record) }
        let growth = space.liveBytes - liveBytes
        node.queue.onLoop { $0.capacity.recordChange(bytes: growth, on: $0) }
    }

    /// Calls `completion` once all records written so far are durable under the sync policy. `completion` is never
    /// called if the journal fails first or is already closed.
    func whenDurable(_ completion: @escaping @Sendable () -> Void) {
        guard !isClosed else { return }
        journal.whenDurable { if $0 { completion() } }
    }

    /// Appends a record, split into parts so that none exceeds the journal's record size limit.
    private func appendInParts(_ record: JournalRecord) {
        switch record {
        case .entries(let id, let target, let entries, let committed):
            for part in entries.splitIntoBatches(within: .journal, byteSize: \.event.cost) {
                encodeAndAppend(
                    .entries(id, target, part.count == entries.count ? entries : Array(part), committed: committed))
            }
        case .copyRecords(let id, let purpose, let records):
            for part in records.splitIntoBatches(within: .journal, byteSize: \.cost) {
                encodeAndAppend(.copyRecords(id, purpose, Array(part)))
            }
        case .copyTail(let id, let purpose, let entries):
            for part in entries.splitIntoBatches(within: .journal, byteSize: \.event.cost) {
                encodeAndAppend(.copyTail(id, purpose, Array(part)))
            }
        case .copyKeys(let id, let purpose, let keys):
            for part in keys.splitIntoBatches(within: .journal, byteSize: \.cost) {
                encodeAndAppend(.copyKeys(id, purpose, Array(part)))
            }
        case .dropped(let id):
            snapshot?.discardProgress(ofDroppedLedger: id)
            encodeAndAppend(record)
        case .seen, .copyBegins, .copyEnds, .opened:
            encodeAndAppend(record)
        }
    }

    /// Encodes and appends one record. After a rejected record, nothing more is written, because a node cannot start
    /// from a journal with a gap.
    private func encodeAndAppend(_ record: JournalRecord) {
        guard !hasDroppedRecord else { return }
        var writer = ByteWriter(now: journal.epoch, reserving: 960)
        writer.writeJournalRecord(record)
        if node.configuration.verifiesEncoding { stopNodeUnlessDecodable(recordBytes: writer.bytes) }
        space.recordWrite(bytes: writer.bytes.count, isSnapshotPart: record.isSnapshotPart)
        let large = payloads.largePayloads(of: record, encodedAs: writer.bytes[...])
        let isAppended =
            large.isEmpty
            ? journal.append(writer.bytes) : journal.append(writer.bytes) { [self] in recordWrite(of: large, at: $0) }
        guard !isAppended else { return }
        hasDroppedRecord = true
        guard journal.status.failure == nil else { return }
        // The journal rejected the record, so stop the node before its in-memory state diverges from the journal. No
        // committed entry is lost, because all committed entries are already on disk.
        node.core.requestStop(
            reason: writer.bytes.count > Limits.journalRecordBytes
                ? "a record of \(writer.bytes.count) bytes exceeds the journal's record size limit"
                : journal.isFull
                    ? "the disk is full, and pending journal writes exceed the memory limit"
                    : "the disk is too slow, and pending journal writes exceed the memory limit")
    }

    private func recordWrite(of written: [PayloadCache.EncodedPayload], at position: JournalPosition) {
        payloads.recordWrite(of: written, at: position, firstSegment: journal.firstSegment) { task, ledger, update in
            node.queue.onLoop { $0.updatePayload(of: task, in: ledger, update) }
        }
        let bytes = written.reduce(0) { $0 + $1.bytes.count }
        node.queue.onLoop { $0.capacity.recordChange(bytes: bytes, on: $0) }
    }

    private func stopNodeUnlessDecodable(recordBytes bytes: [UInt8]) {
        do throws(WireError) {
            var reader = ByteReader(bytes, now: journal.epoch)
            _ = try reader.readJournalRecord()
            try reader.skipFieldsAndRequireEnd()
        } catch {
            node.core.requestStop(
                reason: "internal error: encoded a journal record that cannot be decoded: \(error)")
        }
    }

    // MARK: Snapshots

    private func runMaintenance() {
        guard !isClosed else { return }
        journal.recordWallClockAdjustmentIfNeeded()
        node.replicas.onLoop { $0.releaseUnlistedReplicas() }
        node.scrubber.onLoop { $0.continueScrubbing() }
        measureSpace()
        node.queue.onLoop { $0.capacity.runMaintenance(on: $0) }
        if snapshot == nil, isSnapshotDue() { beginSnapshot() }
        scheduleMaintenance()
    }

    private func scheduleMaintenance() {
        let due = node.now + Limits.snapshotInterval
        maintenanceTimer = node.scheduler.schedule(after: Limits.snapshotInterval) { [self] in
            node.meters.onLoop.delays.add(max(.zero, node.now - due))
            runMaintenance()
        }
    }

    private func measureSpace() {
        let usage = node.queue.onLoop { StorageUsage(on: $0) }
        space.liveBytes = usage.liveBytes
        guard usage.diskPayloadBytes > 0 else { return space.freeBytes = nil }
        guard !isMeasuringSpace else { return }
        isMeasuringSpace = true
        let hasSnapshotEnded = journal.canBeginSnapshot
        node.platform.volume.fetchFreeBytes { [self] bytes in
            (space.freeBytes, isMeasuringSpace) = (bytes, false)
            if hasSnapshotEnded { space.snapshotBytes = 0 }
        }
    }

    private func isSnapshotDue() -> Bool {
        // Take no snapshot while a replica has unreadable journal records. A snapshot would delete the old journal
        // segments that hold those records, and a later release may be able to read them.
        guard node.replicas.onLoop({ $0.warnings.isEmpty }) else { return false }
        // Take no snapshot while this node is receiving a full copy of a ledger. A snapshot would delete the old
        // journal segments that hold the first parts of that copy.
        return !node.replicas.onLoop { $0.isReceiving } && space.fitsSnapshot
            && journal.needsSnapshot(liveBytes: space.snapshotThresholdBytes, hasShrunk: space.hasShrunk)
    }

    private func beginSnapshot() {
        node.queue.onLoop { $0.writePendingRecordsToJournal() }
        guard journal.tryBeginSnapshot() else { return }
        snapshot = SnapshotWriter()
        space.snapshotBytes = 0
        node.logger.debug("writing a snapshot")
        writeNextSnapshotPart()
    }

    /// Writes one part of the snapshot, and continues once it is durable. Other records can be written between the
    /// parts.
    ///
    /// A part must show the ledger as it is when the part is written. If the part has payloads on disk, it is therefore
    /// discarded, and built again once they are loaded.
    private func writeNextSnapshotPart(with loaded: PayloadLoader.Loaded = [:]) {
        guard !isClosed, snapshot != nil else { return }
        guard !journal.isFull || 2 * (space.liveBytes - space.snapshotBytes) < journal.reservedBytesLeft else {
            // Abandon the snapshot, because the remaining disk space is reserved for the outcomes of running tasks.
            snapshot = nil
            return journal.abandonSnapshot()
        }
        // The snapshot reflects all entries so far, so those entries must precede it in the journal.
        node.queue.onLoop { $0.writePendingRecordsToJournal() }
        let bound = Bound.journal.limited(toCount: node.configuration.tasksPerSlice)
        var advanced = snapshot
        let part = advanced?.nextRecords(ledgers: ledgers, within: bound, replicaOfLedger: { ledgerCopy(of: $0) })
        guard let part else {
            snapshot = nil
            return journal.endSnapshot()
        }
        let references = part.payloadReferences
        guard references.allSatisfy({ loaded[$0] != nil }) else { return loadPayloadsAndContinueSnapshot(references) }
        snapshot = advanced
        write(references.isEmpty ? part : part.withPayloads(loaded))
        journal.whenDurable { [self] isDurable in if isDurable { writeNextSnapshotPart() } }
    }

    private func loadPayloadsAndContinueSnapshot(_ references: [PayloadReference]) {
        let resume = node.scheduler.bind { [self] (loaded: PayloadLoader.Loaded) in
            if references.allSatisfy({ loaded[$0] != nil }) { return writeNextSnapshotPart(with: loaded) }
            _ = node.scheduler.schedule(after: Limits.snapshotInterval) { [self] in writeNextSnapshotPart() }
        }
        node.queue.onLoop { $0.payloads.load(references, for: .snapshot, on: $0, resume) }
    }

    private var ledgers: [LedgerID] {
        let owned = node.queue.onLoop { $0.owner.ownedLedgers }
        return (owned + node.replicas.onLoop { $0.ledgers }).indexSorted()
    }

    private func ledgerCopy(of id: LedgerID) -> LedgerCopy? {
        node.queue.onLoop { $0.storedCopy(of: id) }
    }
}

/// The conditions in which the node takes no new work. Must be read on the event loop.
extension NodeContext {
    var isDiskFull: Bool { ledgerWriter.onLoop { $0.isFull } }
    var isDiskCongested: Bool { ledgerWriter.onLoop { $0.isCongested } }
}

extension Bound {
    /// The size limit for the entries, tasks or keys in one journal record.
    static let journal = Bound(bytes: 256 << 10)
}

extension Limits {
    /// The journal's write backlog, in bytes, above which this node slows down incoming ledger copies by acknowledging
    /// each part only once it is on disk. A slow disk writes this amount in about 0.1 s.
    static let journalBacklogBytes = 4 << 20
    /// The interval at which the writer checks whether a snapshot is due.
    static let snapshotInterval = Duration.seconds(1)
}
