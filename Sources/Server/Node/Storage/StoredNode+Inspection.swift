package import ApusJournal
package import ApusPrimitives
import ApusViews
import ApusWire

/// Whose data folder it is, without starting a node on it: for tools.
extension StoredNode {
    /// The node and its store, as the file `node` says: the journal has to belong to it. Nil: no node was started here.
    ///
    /// - Throws: what is wrong with the file.
    package static func owner(of volume: any Volume) throws -> StoreHolder? {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes) else { return nil }
        let identity = try DiskIdentity(bytes)
        return StoreHolder(name: identity.name, store: identity.journal ?? identity.store)
    }

    /// Whose folder it is, and the newest view that the node has installed; 0: none. Nil: no node was started here.
    ///
    /// - Throws: why a node cannot start with it.
    package static func lastUse(of volume: any Volume) throws -> (node: NodeName, cluster: String, view: UInt64)? {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes) else { return nil }
        let identity = try DiskIdentity(bytes)
        if identity.isOutdated { throw StoredNodeError(outdatedCopyMessage) }
        let record = try volume.read(viewFile, upTo: Limits.frameBytes).map { try VoterRecord(fileBytes: $0) }
        return (identity.name, identity.cluster, record?.view?.number ?? 0)
    }

    /// The files to be set aside with the journal of a folder that was set back: its identities and its vote. Else none.
    package static func outdatedFiles(in volume: any Volume) throws -> [String] {
        guard let bytes = try volume.read(identityFile, upTo: Limits.identityBytes), try DiskIdentity(bytes).isOutdated
        else {
            return []
        }
        return [identityFile, viewFile]
    }
}
