package import ApusJournal
package import ApusPrimitives
import ApusViews
import ApusWire

/// Inspects a data directory without starting a node, for command-line tools.
extension StoredNode {
    /// Returns the node name and store ID that the journal must belong to, according to the file `node`. Returns nil if
    /// the directory has never been used.
    ///
    /// - Throws: An error if the file is unreadable or invalid.
    package static func journalOwner(of volume: any Volume) throws -> StoreHolder? {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes) else { return nil }
        let identity = try DiskIdentity(fileBytes: bytes)
        return StoreHolder(name: identity.name, store: identity.journal ?? identity.store)
    }

    /// Returns the directory's node and cluster, and the number of the last installed view (0 if none). Returns nil if
    /// the directory has never been used.
    ///
    /// - Throws: The error that would prevent a node from starting with this directory.
    package static func lastNodeAndView(of volume: any Volume) throws -> (
        node: NodeName, cluster: String, view: UInt64
    )? {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes) else { return nil }
        let identity = try DiskIdentity(fileBytes: bytes)
        if identity.isOutdated { throw StoredNodeError(outdatedCopyMessage) }
        let record = try volume.read(viewFile, upTo: Limits.frameBytes).map { try VoterRecord(fileBytes: $0) }
        return (identity.name, identity.cluster, record?.view?.number ?? 0)
    }

    /// Returns the names of the additional files that a repair must move away together with the journal. These are
    /// `node` and `view` if the directory is an outdated copy of a node's data. Otherwise, the list is empty.
    package static func outdatedFileNames(in volume: any Volume) throws -> [String] {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes),
            try DiskIdentity(fileBytes: bytes).isOutdated
        else {
            return []
        }
        return [identityFile, viewFile]
    }
}
