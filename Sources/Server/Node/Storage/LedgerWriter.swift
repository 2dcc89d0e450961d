import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// The node's journal: writes down what happens to its ledgers, and says when that is durable.
///
/// One journal holds all ledgers of the node, owned ones and backups alike, so all of them share each sync of the disk.
/// Now and then everything is written anew, a part at a time and while the ledgers change, so that old segments can go: the
/// disk follows the live tasks, not the history.
///
/// `@unchecked`: only touched on the loop.
final class LedgerWriter: @unchecked Sendable {
    let node: NodeContext

    let journal: Journal
    private let isNew: Bool
    private var maintenanceTimer: (any ScheduledAction)?
    private var isClosed = false
    /// A record was not taken: nothing is written after it.
    private var hasDroppedRecord = false
    /// What of the ledgers is still to be written anew.
    private var snapshot: SnapshotWriter?

    init(_ node: NodeContext, recovered: RecoveredJournal) {
        self.node = node
        isNew = recovered.isNew
        journal = Journal(
            recovered, on: node.volume, scheduler: node.scheduler,
            settings: JournalSettings(
                sync: node.configuration.sync, segmentBytes: node.configuration.journalSegmentBytes),
            observe: { [node] event in node.ledgerWriter.handleJournalEvent(event) })
    }

    /// Returns once the journal exists on the disk: before that, nobody may hear of the store.
    func open(on _: isolated NodeLoop) async {
        if isNew {
            write([.opened])
            await withCheckedContinuation { continuation in journal.whenDurable { _ in continuation.resume() } }
        }
        runMaintenance()
    }

    /// Everything that was handed over is durable when this returns, or the journal has failed.
    func close(on _: isolated NodeLoop) async {
        guard !isClosed else { return }
        isClosed = true
        maintenanceTimer?.cancel()
        let isDurable = await withCheckedContinuation { continuation in
            journal.close { continuation.resume(returning: $0) }
        }
        if !isDurable { node.logger.error("could not flush the journal during shutdown") }
    }

    /// No room on the disk: what is new is refused, while outcomes of what runs still fit.
    var isFull: Bool { journal.isFull }
    /// So much waits for the disk that others should not add to it what nobody waits for.
    var isBehind: Bool { journal.status.bufferedBytes > Limits.journalBacklogBytes }
    /// More waits for the disk than should.
    var isCongested: Bool { journal.isCongested }
    var status: JournalStatus { journal.status }

    private func handleJournalEvent(_ event: JournalEvent) {
        switch event {
        case .failed(let error):
            // After a failed sync nobody knows what the disk holds: the process must not go on as if it knew.
            node.logger.critical("cannot write the journal", metadata: ["error": "\(error)"])
            node.components.node.requestStop("cannot write the journal: \(error)")
        case .full(let error):
            node.logger.error("the disk is full; rejecting new tasks", metadata: ["error": "\(error)"])
        case .spaceAvailable:
            node.logger.info("disk space is available again")
        case .clockCorrectionFailed(let error):
            node.ignore(
                "cannot record a system clock change in the journal (\(error))", at: .journalDates,
                "task ages may be wrong after a restart")
        case .snapshotEnded(let superseded):
            node.logger.debug("snapshot written", metadata: ["superseded": "\(superseded)"])
        }
    }

    // MARK: Writing

    func write(_ records: [JournalRecord]) {
        guard !isClosed else { return }
        for record in records { appendInParts(record) }
    }

    /// `done` once all that was written so far is as durable as the settings demand; never if the journal fails before.
    func whenDurable(_ done: @escaping @Sendable () -> Void) {
        guard !isClosed else { return }
        journal.whenDurable { if $0 { done() } }
    }

    /// Nothing is larger than a record of the journal may be, whatever came in one turn.
    private func appendInParts(_ record: JournalRecord) {
        switch record {
        case .entries(let id, let target, let entries, let committed):
            for part in entries.parts(within: .journal, cost: \.event.cost) {
                encodeAndAppend(.entries(id, target, Array(part), committed: committed))
            }
        case .copyRecords(let id, let purpose, let records):
            for part in records.parts(within: .journal, cost: \.cost) {
                encodeAndAppend(.copyRecords(id, purpose, Array(part)))
            }
        case .copyTail(let id, let purpose, let entries):
            for part in entries.parts(within: .journal, cost: \.event.cost) {
                encodeAndAppend(.copyTail(id, purpose, Array(part)))
            }
        case .copyKeys(let id, let purpose, let keys):
            for part in keys.parts(within: .journal, cost: \.cost) {
                encodeAndAppend(.copyKeys(id, purpose, Array(part)))
            }
        case .dropped(let id):
            snapshot?.handleLedgerDropped(id)
            encodeAndAppend(record)
        case .seen, .copyBegins, .copyEnds, .opened:
            encodeAndAppend(record)
        }
    }

    /// What follows a record that was not taken would leave a gap, with which no node starts: so nothing follows.
    private func encodeAndAppend(_ record: JournalRecord) {
        guard !hasDroppedRecord else { return }
        var writer = ByteWriter(now: journal.epoch)
        writer.writeJournalRecord(record)
        if node.configuration.verifiesEncoding { verifyDecodable(writer.bytes) }
        guard !journal.append(writer.bytes) else { return }
        hasDroppedRecord = true
        guard journal.status.failure == nil else { return }
        // Memory and journal would part. What was committed is on the disk.
        node.components.node.requestStop(
            writer.bytes.count > Limits.journalRecordBytes
                ? "a record of \(writer.bytes.count) bytes exceeds the journal's record size limit"
                : journal.isFull
                    ? "the disk is full, and pending journal writes exceed the memory limit"
                    : "the disk is too slow, and pending journal writes exceed the memory limit")
    }

    private func verifyDecodable(_ bytes: [UInt8]) {
        do throws(WireError) {
            var reader = ByteReader(bytes, now: journal.epoch)
            _ = try reader.readJournalRecord()
            try reader.finish()
        } catch {
            node.components.node.requestStop(
                "internal error: encoded a journal record that cannot be decoded: \(error)")
        }
    }

    // MARK: Snapshots

    private func runMaintenance() {
        guard !isClosed else { return }
        journal.checkWallClock()
        if snapshot == nil, isSnapshotDue() { beginSnapshot() }
        let due = node.now + Limits.snapshotInterval
        maintenanceTimer = node.scheduler.schedule(after: Limits.snapshotInterval) { [self] in
            node.meters.onLoop.delays.add(max(.zero, node.now - due))
            runMaintenance()
        }
    }

    private func isSnapshotDue() -> Bool {
        // What cannot be read is in old segments, and nowhere else: a later version may read it.
        guard node.replicas.warnings.isEmpty else { return false }
        let live =
            node.components.queue.onLoop { $0.owner.liveCost } + node.replicas.liveCost
        // A copy that a primary is sending is in old segments: it would be cut in two.
        return journal.needsSnapshot(liveBytes: live) && !node.replicas.isReceiving
    }

    private func beginSnapshot() {
        node.components.queue.onLoop { $0.writeToJournal() }
        guard journal.beginSnapshot() else { return }
        snapshot = SnapshotWriter()
        node.logger.debug("writing a snapshot")
        writeNextSnapshotPart()
    }

    /// One part, then the next as soon as it is durable: what happens meanwhile comes in between.
    private func writeNextSnapshotPart() {
        guard !isClosed, snapshot != nil else { return }
        guard !journal.isFull else {
            // What room is left belongs to the outcomes of running work.
            snapshot = nil
            return journal.abandonSnapshot()
        }
        // The records hold all that has happened: it has to be in the journal before them.
        node.components.queue.onLoop { $0.writeToJournal() }
        let bound = Bound.journal.limited(to: node.configuration.tasksPerStep)
        let part = snapshot?.nextRecords(ledgers: ledgers, within: bound, copy: { copy(of: $0) })
        guard let part else {
            snapshot = nil
            return journal.endSnapshot()
        }
        write(part)
        journal.whenDurable { [self] isDurable in if isDurable { writeNextSnapshotPart() } }
    }

    private var ledgers: [LedgerID] {
        let owned = node.components.queue.onLoop { $0.owner.ownedLedgers }
        return (owned + node.replicas.ledgers).sorted()
    }

    private func copy(of id: LedgerID) -> LedgerCopy? {
        node.components.queue.onLoop { $0.owner.copy(of: id) } ?? node.replicas.copy(of: id)
    }
}

extension Bound {
    /// Entries, tasks or keys of one record of the journal.
    static let journal = Bound(bytes: 256 << 10)
}

extension Limits {
    /// What may wait for the disk before parts of copies have to: a tenth of a second of a slow one.
    static let journalBacklogBytes = 4 << 20
    /// How often it is asked whether a snapshot is due.
    static let snapshotInterval = Duration.seconds(1)
}
