import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusViews
import Glibc

/// The checks that decide whether a node can use its data directory, must repair it, or must leave it unchanged.
extension StoredNode {
    /// The description of a data directory that was restored from a copy or a machine snapshot. Such a directory is
    /// unsafe, because it lacks the votes and replication acknowledgements that the node sent after the copy was made.
    private static let outdatedCopyMessage =
        "the data directory is an outdated copy: the cluster has seen a later start of this node, so its vote and "
        + "replicas cannot be trusted"
    /// The reason with which a running node exits when it finds that its directory is an outdated copy.
    package static let outdatedCopyExitReason = outdatedCopyMessage + "; start the node again to repair the directory"

    /// Damage that the journal's own checks cannot see.
    private struct JournalLoss: Error { var description: String }

    static func identityAndRecord(
        in files: NodeFiles, for configuration: NodeConfiguration, using random: inout SeededGenerator
    ) throws(StoredNodeError) -> (DiskIdentity, VoterRecord) {
        guard !files.isNew else {
            let identity = DiskIdentity(
                name: configuration.name, cluster: configuration.cluster, disk: StoreID(random.next()),
                store: StoreID(random.next()))
            return (identity, VoterRecord(generation: Generation(0)))
        }
        guard var identity = files.identity, let record = files.record else {
            throw StoredNodeError(
                files.damage.joined(separator: ", and ") + ". Nothing was changed. Run `apus journal repair DIRECTORY` "
                    + "to see how to continue with the tasks in the journal")
        }
        guard identity.name == configuration.name else {
            throw StoredNodeError(
                "the data directory belongs to node \(identity.name), not \(configuration.name); start "
                    + "with --name \(identity.name), or use a different directory")
        }
        if let cluster = identity.cluster, cluster != configuration.cluster {
            throw StoredNodeError(
                "the data directory belongs to cluster \(cluster), not \(configuration.cluster); start with --cluster "
                    + "\(cluster), or use a different directory")
        }
        identity.cluster = configuration.cluster
        return (identity, record)
    }

    /// Throws if the directory is an outdated copy, or its journal is missing.
    static func requireJournal(in volume: any Volume, of identity: DiskIdentity, lastView: View?) throws {
        if identity.isOutdated { throw JournalLoss(description: outdatedCopyMessage) }
        if lastView?.listsStore(of: identity) == true, try !volume.hasJournal() {
            throw JournalLoss(description: "the journal is missing")
        }
    }

    /// Returns a description of the error if it means that this node's own journal has lost data, and otherwise nil.
    static func journalDamage(in error: any Error) -> String? {
        switch error {
        case let loss as JournalLoss: loss.description
        case let empty as EmptyJournal: empty.description
        case let rejection as JournalRejection where rejection.isDamage: "\(rejection)"
        case let failure as SystemError where failure.code == EIO && failure.operation.hasPrefix("read "): "\(failure)"
        default: nil
        }
    }

    /// Throws unless the node's last view lists another replica for every ledger that this node stores.
    static func requireOtherReplicas(than identity: DiskIdentity, in lastView: View?, despite damage: String)
        throws(StoredNodeError)
    {
        let own = StoreHolder(name: identity.name, store: identity.store)
        if let lastView, !lastView.ledgers.contains(where: { $0.replicas == [own] }) { return }
        throw StoredNodeError(
            "\(damage). \(identity.name) may hold the only copy of some tasks, so nothing was changed. Restore the "
                + "damaged files if you can. Otherwise, run `apus journal repair DIRECTORY --yes` to continue without "
                + "the tasks that no other node has")
    }
}

extension View {
    /// Returns whether the cluster knows the directory's store, as that of a member or a replica.
    func listsStore(of identity: DiskIdentity) -> Bool {
        let own = StoreHolder(name: identity.name, store: identity.store)
        return member(own.name)?.replica == own || ledgers.contains { $0.replicas.contains(own) }
    }
}
