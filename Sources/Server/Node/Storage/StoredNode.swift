package import ApusEventLoop
package import ApusJournal
package import ApusPrimitives
package import ApusTaskLedger
package import ApusViews
import ApusWire
package import Logging

/// What a node finds in its folder when it starts, and what it writes there before anything else.
///
/// | file | what |
/// | --- | --- |
/// | `lock` | held by the process that uses the folder |
/// | `node` | whose folder it is: format, cluster, name, the identities of the disk (who votes) and of the store (who holds copies) |
/// | `view` | the voter's record: generation, last view, promise, accepted view; checksummed |
/// | `journal-...` | the ledgers: see `Journal` |
/// | `result-...` | large results: see `ResultStore` |
/// | `task-types` | what workers have ever served: see `WorkerTypes` |
/// | `left-out` | records of the journal that are passed over: see `StoredJournal` |
/// | `begun` | what runs now, for the process after this one: see `BegunPage` |
///
/// A folder without `node` is a new one. One with `node` whose `view` is missing or damaged is refused: a voter that has
/// forgotten its promises must not vote under the same identity. A journal that was set aside leaves its store's identity
/// invalid: the node goes on with a new one, so that nobody counts on copies that are not there.
package struct StoredNode: Sendable {
    package static let identityFile = "node"
    package static let viewFile = "view"

    package let disk: StoreID
    package let store: StoreID
    /// With the generation of this start.
    package let record: VoterRecord
    /// The last one that the folder knew of before; nil: it was empty.
    let previousGeneration: Generation?
    /// The copies that the journal holds.
    package let ledgers: [LedgerCopy]
    /// Ledgers of which it holds what cannot be read.
    package let closed: [StoredLedgers.Unreadable]
    let journal: RecoveredJournal
    /// The names of files with results.
    let results: [String]
    /// Nobody loses a task if it is damaged: a worker that asks again names its types.
    let workerTypes: WorkerTypes

    /// Reads the folder, makes what is missing, and writes down the generation of this start. Blocks.
    ///
    /// - Throws: `StoredNodeError`, `JournalRefusal`, `VoterRecordError` or `SystemError`: what is wrong, and what to do.
    package init(
        _ configuration: NodeConfiguration, volume: any Volume, on scheduler: any Scheduler, seed: UInt64,
        logger: Logger
    ) throws {
        var random = SeededGenerator(seed: seed)
        var identity: DiskIdentity
        var record: VoterRecord
        var previousGeneration: Generation?
        if let bytes = try volume.read(Self.identityFile, upTo: Limits.identityBytes) {
            identity = try DiskIdentity(bytes)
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
        func recover() throws -> RecoveredJournal {
            let owner = StoreHolder(name: configuration.name, store: identity.journal ?? identity.store)
            return try Journal.recover(volume, identity: owner) { try stored.replay($0) }
        }
        var recovered = try recover()
        if recovered.isNew, record.view != nil {
            // It has been a member, and its journal was set aside or is lost: copies that are counted on under the old
            // identity are not here.
            identity.store = StoreID(random.next())
            identity.journal = nil
            try Journal.removePreparedSegments(volume, recovered)
            // Its places are those of the journal that is gone.
            if try volume.list().contains(StoredJournal.leftOutFile) {
                try volume.performBlocking([.remove(StoredJournal.leftOutFile), .syncDirectory])
            }
            stored = try StoredJournal(volume, now: scheduler.now, wallClock: scheduler.microsecondsSince1970)
            recovered = try recover()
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
        // First the record, then the identity that vouches for it.
        try volume.replaceBlocking(Self.viewFile, with: record.fileBytes())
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
        let files = try volume.list()
        try volume.performBlocking(files.filter(ResultFile.isLeftOver).map { .remove($0) })
        results = files
        workerTypes = WorkerTypes(try volume.read(WorkerRequests.typesFileName, upTo: Limits.workerTypesBytes) ?? [])
    }
}

extension StoredNode {
    /// A folder of before: a copy, or a snapshot of a machine. What it has promised and acknowledged since is not in it.
    static let outdatedCopyMessage =
        "the data directory is an outdated copy: the cluster has seen a later start of this node, so its vote and "
        + "replicas cannot be trusted. Run `apus journal repair` to set the data aside and rejoin as an empty node. Never restore a "
        + "data directory from a snapshot or a file backup"
}

/// A folder that this node cannot use as it is.
package struct StoredNodeError: Error, CustomStringConvertible {
    package let description: String

    init(_ description: String) { self.description = description }
}

/// The file `node`: lines of a word and a value. Written once, and again when the store gets a new identity.
struct DiskIdentity: Hashable, Sendable {
    static let format = 1

    var name: NodeName
    var cluster: String
    var disk: StoreID
    var store: StoreID
    /// Under which the journal was written, if the store has got another identity since; nil: under that of the store.
    var journal: StoreID?
    /// See `StoredNode.setBack`.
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

    init(_ bytes: [UInt8]) throws(StoredNodeError) {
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
