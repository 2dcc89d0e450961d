package import ApusEventLoop
package import ApusJournal
package import ApusPrimitives
package import ApusTaskLedger
package import ApusViews
import ApusWire
package import Logging

/// The state that a node recovers from its data directory at startup.
///
/// | File | Contents |
/// | --- | --- |
/// | `lock` | held by the process that uses the directory |
/// | `node` | the format, cluster name, node name, disk ID (identifies the voter) and store ID (identifies the replicas) |
/// | `view` | the checksummed voter record: generation, last view, promise and accepted view |
/// | `node.copy`, `view.copy` | second copies of those two files; see `NodeFiles` |
/// | `journal-...` | the ledgers; see `Journal` |
/// | `result-...` | large results; see `ResultStore` |
/// | `task-types` | the task types that workers have served; see `WorkerTypes` |
/// | `left-out` | journal records to skip; see `StoredJournal` |
/// | `damaged-...` | a subdirectory with a journal that a repair has moved aside |
/// | `begun` | the running tasks, for the next process; see `InFlightFile` |
///
/// A starting node repairs what it can without losing data. It restores `node` and `view` from their second copies. It
/// moves a damaged journal aside and continues with a new store ID, so that its peers replicate the ledgers to it again.
/// If it may hold the only copy of some data, it changes nothing and throws. `DataDirectoryRepair` is the operator's
/// way to continue from there.
package struct StoredNode: Sendable {
    package static let identityFile = "node"
    package static let viewFile = "view"

    let identity: DiskIdentity
    package var disk: StoreID { identity.disk }
    package var store: StoreID { identity.store }
    /// The damage that this start has repaired.
    let repairs: [DataRepair]
    /// This node's persistent voting state, already updated with the generation number of this process start.
    package let record: VoterRecord
    /// The generation (a number that identifies one process start) that the node stored before this start. Nil if the
    /// data directory was new.
    let previousGeneration: Generation?
    /// The replicas recovered from the journal.
    package let ledgers: [LedgerCopy]
    /// The ledgers that have an unreadable journal record.
    package let closed: [StoredLedgers.Unreadable]
    let journal: RecoveredJournal
    let payloads: PayloadCache
    /// The file names in the directory, from which `ResultStore` selects the result files.
    let results: [String]
    /// The task types that workers have served. If their file is corrupt, no task is lost, because workers resend their
    /// types with each request.
    let workerTypes: WorkerTypes

    /// Reads the data directory, creates missing files, and persists the generation of this start. Blocks the calling
    /// thread.
    ///
    /// - Throws: An error that describes the problem with the directory, the journal or the voter record, and how to
    ///   fix it.
    package init(
        _ configuration: NodeConfiguration, volume: any Volume, on scheduler: any Scheduler, seed: UInt64,
        logger: Logger
    ) throws {
        var random = SeededGenerator(seed: seed)
        let files = try NodeFiles(reading: volume)
        var (identity, record) = try Self.identityAndRecord(in: files, for: configuration, using: &random)
        var repairs = files.damage.map { DataRepair(damage: $0, remedy: "restored it from its second copy") }
        previousGeneration = files.isNew || identity.isOutdated ? nil : record.generation
        record.generation = record.startGeneration(at: scheduler.microsecondsSince1970 / 1000, using: &random)

        var stored = try StoredJournal(
            volume, now: scheduler.now, wallClock: scheduler.microsecondsSince1970,
            payloads: PayloadCache(configuration))
        func recoverJournal() throws -> RecoveredJournal {
            stored = try StoredJournal(
                volume, now: scheduler.now, wallClock: scheduler.microsecondsSince1970,
                payloads: PayloadCache(configuration))
            // A node writes its first record before it announces its store.
            let isListed = record.view?.listsStore(of: identity) == true
            return try Journal.recover(volume, identity: identity.journalOwner, mayBeEmpty: !isListed) {
                try stored.replay($0)
            }
        }
        var recovered: RecoveredJournal
        do {
            try Self.requireJournal(in: volume, of: identity, lastView: record.view)
            recovered = try recoverJournal()
        } catch {
            guard let damage = Self.journalDamage(in: error) else { throw error }
            try Self.requireOtherReplicas(than: identity, in: record.view, despite: damage)
            // Putting an old copy in place gives up the later data, as emptying the directory does. The cluster may also
            // have created a ledger for the process that noticed it, and must not wait for that ledger.
            let newStore = identity.isOutdated ? StoreID(random.next()) : identity.store.replacementAfterDamage
            let moved = try DataDirectoryRepair.setJournalAside(
                in: volume, identity: &identity, newStore: newStore,
                at: scheduler.timestamp, using: &random)
            repairs.append(
                DataRepair(damage: damage, remedy: "moved its journal to \(moved.directory) and refetches its tasks"))
            recovered = try recoverJournal()
        }
        if let cut = recovered.truncation {
            logger.notice("truncated an incomplete write at the end of the journal", metadata: ["journal": "\(cut)"])
        }
        for ledger in stored.ledgers.unreadableLedgers {
            logger.error(
                "the replica of a ledger (task partition) is unreadable and was taken offline",
                metadata: ["ledger": "\(ledger.ledger)", "reason": "\(ledger.description)"])
        }
        let copies = stored.ledgers.copies
        if !recovered.isNew {
            logger.info(
                "journal replayed",
                metadata: [
                    "records": "\(recovered.records)",
                    "ledgers": "\(copies.map { "\($0.id) to \($0.last), \($0.state.tasks.count) tasks" })",
                ])
        }
        // Write the voter record first, because a directory that has an identity file but no voter record is rejected
        // at the next start.
        try volume.replaceBothCopiesBlocking(of: Self.viewFile, with: record.encodedFileContents())
        self.identity = try NodeFiles.write(identity, to: volume)
        self.repairs = repairs
        self.record = record
        ledgers = copies
        closed = stored.ledgers.unreadableLedgers
        journal = recovered
        payloads = stored.payloads
        results = try volume.listFileNames()
        try volume.performBlocking(results.filter(ResultFile.isUnfinishedWrite).map { .remove($0) })
        workerTypes = WorkerTypes(
            fileBytes: try volume.read(WorkerRequests.typesFileName, upTo: Limits.workerTypesBytes) ?? [])
    }
}

/// An error that prevents the node from using its data directory.
package struct StoredNodeError: Error, CustomStringConvertible {
    package let description: String

    init(_ description: String) { self.description = description }
}
