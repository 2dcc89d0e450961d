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
/// | `journal-...` | the ledgers; see `Journal` |
/// | `result-...` | large results; see `ResultStore` |
/// | `task-types` | the task types that workers have served; see `WorkerTypes` |
/// | `left-out` | journal records to skip; see `StoredJournal` |
/// | `begun` | the running tasks, for the next process; see `InFlightFile` |
///
/// A directory without `node` is new. A directory with `node` but a missing or corrupt `view` is rejected, because a
/// voter that has lost its promises must not vote under the same ID. If the journal was removed, the node continues
/// with a new store ID, so that no primary relies on the missing replicas.
package struct StoredNode: Sendable {
    package static let identityFile = "node"
    package static let viewFile = "view"

    package let disk: StoreID
    package let store: StoreID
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
        var identity: DiskIdentity
        var record: VoterRecord
        var previousGeneration: Generation?
        if let bytes = try volume.read(Self.identityFile, upTo: Limits.identityBytes) {
            identity = try DiskIdentity(fileBytes: bytes)
            guard identity.name == configuration.name else {
                throw StoredNodeError(
                    "the data directory belongs to node \(identity.name), not \(configuration.name); start "
                        + "with --name \(identity.name), or use a different directory")
            }
            guard identity.cluster == configuration.cluster else {
                throw StoredNodeError(
                    "the data directory belongs to cluster \(identity.cluster), not "
                        + "\(configuration.cluster); start with --cluster \(identity.cluster), or use a different directory"
                )
            }
            if identity.isOutdated { throw StoredNodeError(Self.outdatedCopyMessage) }
            guard let view = try volume.read(Self.viewFile, upTo: Limits.frameBytes) else {
                throw StoredNodeError(
                    "the file `view` is missing from a data directory that was used before; restore it, or start as a new node with an "
                        + "empty directory (this node's replicas and vote are then lost)")
            }
            record = try VoterRecord(fileBytes: view)
            previousGeneration = record.generation
        } else {
            identity = DiskIdentity(
                name: configuration.name, cluster: configuration.cluster, disk: StoreID(random.next()),
                store: StoreID(random.next()))
            record = VoterRecord(generation: Generation(0))
        }
        record.generation = record.nextGeneration(
            millisecondsSince1970: scheduler.microsecondsSince1970 / 1000)

        var stored = try StoredJournal(volume, now: scheduler.now, wallClock: scheduler.microsecondsSince1970)
        func recoverJournal() throws -> RecoveredJournal {
            let owner = StoreHolder(name: configuration.name, store: identity.journal ?? identity.store)
            return try Journal.recover(volume, identity: owner) { try stored.replay($0) }
        }
        var recovered = try recoverJournal()
        if recovered.isNew, record.view != nil {
            // The node was a cluster member before, but its journal was removed or lost, and its replicas with it.
            // Generate a new store ID, so that the cluster stops counting the replicas that are listed under the old
            // ID.
            identity.store = StoreID(random.next())
            identity.journal = nil
            try Journal.removePreparedSegments(volume, recovered)
            // Delete the list of journal records to skip, because its positions refer to the lost journal.
            if try volume.listFileNames().contains(StoredJournal.leftOutFile) {
                try volume.performBlocking([.remove(StoredJournal.leftOutFile), .syncDirectory])
            }
            stored = try StoredJournal(volume, now: scheduler.now, wallClock: scheduler.microsecondsSince1970)
            recovered = try recoverJournal()
            logger.warning("starting with an empty journal; this node must recover its tasks from other replicas")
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
        if !copies.isEmpty {
            logger.info(
                "journal replayed",
                metadata: [
                    "records": "\(recovered.records)",
                    "ledgers": "\(copies.map { "\($0.id) to \($0.last), \($0.state.tasks.count) tasks" })",
                ])
        }
        // Write the voter record first, because a directory that has an identity file but no voter record is rejected
        // at the next start.
        try volume.replaceBlocking(Self.viewFile, with: record.encodedFileContents())
        if try volume.read(Self.identityFile, upTo: Limits.identityBytes) != identity.fileBytes() {
            try volume.replaceBlocking(Self.identityFile, with: identity.fileBytes())
        }
        disk = identity.disk
        store = identity.store
        self.record = record
        self.previousGeneration = previousGeneration
        ledgers = copies
        closed = stored.ledgers.unreadableLedgers
        journal = recovered
        let files = try volume.listFileNames()
        try volume.performBlocking(files.filter(ResultFile.isUnfinishedWrite).map { .remove($0) })
        results = files
        workerTypes = WorkerTypes(
            fileBytes: try volume.read(WorkerRequests.typesFileName, upTo: Limits.workerTypesBytes) ?? [])
    }
}

extension StoredNode {
    /// The error message for a data directory that was restored from a copy or a machine snapshot. Such a directory is
    /// unsafe, because it lacks the votes and replication acknowledgements that the node sent after the copy was made.
    static let outdatedCopyMessage =
        "the data directory is an outdated copy: the cluster has seen a later start of this node, so its vote and "
        + "replicas cannot be trusted. Run `apus journal repair` to set the data aside and rejoin as an empty node. Never restore a "
        + "data directory from a snapshot or a file backup"
}

/// An error that prevents the node from using its data directory.
package struct StoredNodeError: Error, CustomStringConvertible {
    package let description: String

    init(_ description: String) { self.description = description }
}

/// The contents of the file `node`, with one key and value per line. The file is written once, and again when the store
/// gets a new ID.
struct DiskIdentity: Hashable, Sendable {
    static let format = 1

    var name: NodeName
    var cluster: String
    var disk: StoreID
    var store: StoreID
    /// The store ID under which the journal was written, or nil if it equals `store`.
    var journal: StoreID?
    /// Whether the directory is an outdated copy. See `StoredNode.outdatedCopyMessage`.
    var isOutdated: Bool

    init(name: NodeName, cluster: String, disk: StoreID, store: StoreID, isOutdated: Bool = false) {
        self.name = name
        self.cluster = cluster
        self.disk = disk
        self.store = store
        self.isOutdated = isOutdated
    }

    func fileBytes() -> [UInt8] {
        let mark = (journal.map { "journal \($0)\n" } ?? "") + (isOutdated ? "set-back 1\n" : "")
        return Array(
            "apus \(Self.format)\nname \(name)\ncluster \(cluster)\ndisk \(disk)\nstore \(store)\n\(mark)".utf8)
    }

    init(fileBytes bytes: [UInt8]) throws(StoredNodeError) {
        var values: [Substring: Substring] = [:]
        for line in String(decoding: bytes, as: UTF8.self).split(separator: "\n") {
            guard let blank = line.firstIndex(of: " ") else { continue }
            values[line[..<blank]] = line[line.index(after: blank)...]
        }
        guard let format = values["apus"].flatMap({ Int($0) }) else {
            throw StoredNodeError(
                "the file `node` in the data directory was not written by Apus; use a different directory")
        }
        guard format <= Self.format else {
            throw StoredNodeError(
                "the data directory has format \(format), but this version of Apus supports formats up to \(Self.format); upgrade Apus"
            )
        }
        guard let name = values["name"].flatMap({ NodeName(String($0)) }), let cluster = values["cluster"],
            let disk = values["disk"].flatMap({ UInt64($0, radix: 16) }),
            let store = values["store"].flatMap({ UInt64($0, radix: 16) })
        else {
            throw StoredNodeError(
                "the file `node` in the data directory is corrupt; restore it, or start as a new node with an empty directory"
            )
        }
        self.init(
            name: name, cluster: String(cluster), disk: StoreID(disk), store: StoreID(store),
            isOutdated: values["set-back"] != nil)
        journal = values["journal"].flatMap { UInt64($0, radix: 16) }.map { StoreID($0) }
    }
}
