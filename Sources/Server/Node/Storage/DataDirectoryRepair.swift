package import ApusJournal
package import ApusPrimitives
package import ApusTaskLedger
import ApusViews

/// Inspects and repairs the data directory of a stopped node for an operator, who may accept losses that the node
/// itself must not. The caller must hold the directory's lock.
package struct DataDirectoryRepair {
    private let volume: any Volume
    private let files: NodeFiles
    private var identity: DiskIdentity
    private var record: VoterRecord
    private var random: SeededGenerator

    /// Reads the directory, and modifies nothing. Returns nil if it is not a node's data directory.
    ///
    /// - Throws: An error if a file cannot be opened, or a later release wrote it.
    package init?(_ volume: any Volume, seed: UInt64) throws {
        self.volume = volume
        random = SeededGenerator(seed: seed)
        files = try NodeFiles(reading: volume)
        record = files.record ?? VoterRecord(generation: Generation(0))
        if let identity = files.identity {
            self.identity = identity
        } else {
            // Every segment header names the node and its store, and the view has the disk ID that belongs to them.
            guard let owner = try JournalInspection(volume).owner else { return nil }
            let disk = files.record?.view?.members.first { $0.replica == owner }?.profile.disk
            let newDisk = StoreID(random.next())
            identity = DiskIdentity(name: owner.name, disk: disk ?? newDisk, store: owner.store)
        }
        // A voter that has lost its votes must not vote under the same ID again.
        if files.record == nil { identity.disk = StoreID(random.next()) }
    }

    /// Returns the name, the cluster and the last view number (0 if none) of the directory's node, or nil if the
    /// directory has never been used. The cluster is nil if a repair has rebuilt the file `node`.
    ///
    /// - Throws: An error if the directory does not say which node it belongs to.
    package static func lastNodeAndView(of volume: any Volume) throws -> (
        node: NodeName, cluster: String?, view: UInt64
    )? {
        let files = try NodeFiles(reading: volume)
        guard !files.isNew else { return nil }
        guard let identity = files.identity else {
            throw StoredNodeError(files.damage.joined(separator: ", and ") + "; run `apus journal repair` on it")
        }
        return (identity.name, identity.cluster, files.record?.view?.number ?? 0)
    }

    /// Returns whether a directory with these files belongs to a node.
    package static func isDataDirectory(containing fileNames: [String]) -> Bool {
        NodeFiles.copies(of: StoredNode.identityFile).contains(where: fileNames.contains)
    }

    /// The node name and store ID that the journal must belong to.
    package var journalOwner: StoreHolder { identity.journalOwner }
    /// A description of each damaged or missing copy of `node` and `view`.
    package var damagedFiles: [String] { files.damage }
    /// Whether no copy of `view` is intact, so that the node has lost its vote and its copy of the cluster's settings.
    package var hasLostView: Bool { files.record == nil }

    /// Why the journal must be moved aside whatever it contains, or nil if there is no such reason.
    package func journalLoss() throws -> String? {
        do {
            try StoredNode.requireJournal(in: volume, of: identity, lastView: record.view)
            guard record.view?.listsStore(of: identity) == true else { return nil }
            let journal = try JournalInspection(volume, expectedOwner: journalOwner)
            if journal.rejection == nil, journal.segments.allSatisfy({ $0.groups == 0 }) { throw EmptyJournal() }
            return nil
        } catch {
            guard let damage = StoredNode.journalDamage(in: error) else { throw error }
            return damage
        }
    }

    /// Rewrites both copies of `node` and `view`, and keeps the journal.
    package mutating func restoreFiles() throws {
        // Write the new disk ID first, because the old one must never be used with an empty record.
        identity = try NodeFiles.write(identity, to: volume)
        try volume.replaceBothCopiesBlocking(of: StoredNode.viewFile, with: record.encodedFileContents())
    }

    /// Marks journal records to be skipped at the next start.
    ///
    /// Skipping records leaves this node's replicas incomplete, and other nodes may hold the missing data. The node's
    /// data store therefore gets a new ID, so that the cluster stops counting these replicas. Tasks that exist only in
    /// these replicas are later sent to the cluster's existing ledgers.
    package mutating func skipRecords(_ records: [StoredLedgers.Unreadable]) throws {
        identity.journal = identity.journalOwner.store
        identity.store = StoreID(random.next())
        // Write the new store ID before the list of skipped records. Otherwise, a crash between the two writes could
        // leave an incomplete replica that the cluster still counts under the old store ID.
        identity = try NodeFiles.write(identity, to: volume)
        try StoredJournal.markRecordsSkipped(records, in: volume)
    }

    /// Moves the journal into a new subdirectory. The cluster then counts the node's replicas as lost.
    package mutating func setJournalAside(at time: Timestamp) throws -> (directory: String, files: [String]) {
        let store = StoreID(random.next())
        return try Self.setJournalAside(
            in: volume, identity: &identity, newStore: store, at: time, using: &random)
    }

    /// Moves the journal into a new subdirectory, and gives the directory a new store ID. An outdated copy also gets a
    /// new disk ID, because it has forgotten votes.
    static func setJournalAside(
        in volume: any Volume, identity: inout DiskIdentity, newStore: StoreID,
        at time: Timestamp, using random: inout SeededGenerator
    ) throws -> (directory: String, files: [String]) {
        // If the process exits between these steps, the next start finds the journal missing and repeats the repair.
        let moved = try volume.quarantineJournal(additionalFiles: [StoredJournal.leftOutFile], at: time)
        (identity.store, identity.journal) = (newStore, nil)
        if identity.isOutdated { (identity.disk, identity.isOutdated) = (StoreID(random.next()), false) }
        identity = try NodeFiles.write(identity, to: volume)
        return moved
    }
}
