import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusViews
import Glibc

/// The data directories of the voters, and the messages that are being applied to them (see `ExitedVoter`).
struct VoterDirectories {
    fileprivate struct Delivery {
        var voter: ExitedVoter
        var message: ViewMessage
        var path: String
    }

    /// The path that each voter has reported with a permit.
    var paths: [StoreHolder: String] = [:]  // Bound: at most one entry per voter.
    /// The voters whose directory is being updated, each with the newest message that waits for that update to end.
    fileprivate var busy: [StoreHolder: Delivery?] = [:]  // Bound: at most one entry per voter.
    fileprivate var lastLoggedView: UInt64?
}

/// Casts the votes of voters that have exited on this machine.
extension ViewDriver {
    func deliver(_ message: ViewMessage, to voter: ExitedVoter) {
        // A draining node does not become the only voter, because it is about to leave. If the other nodes return
        // later, they should continue from the last view that they shared with this node.
        guard !node.queue.onLoop({ $0.isDraining }) else { return }
        guard let path = voterDirectories.paths[voter.voter] else {
            return logUnreachableDirectory(of: voter, reason: "it has not reported its data directory")
        }
        let delivery = VoterDirectories.Delivery(voter: voter, message: message, path: path)
        let isBusy = voterDirectories.busy[voter.voter] != nil
        voterDirectories.busy[voter.voter] = .some(isBusy ? delivery : nil)
        if !isBusy { start(delivery) }
    }

    private func start(_ delivery: VoterDirectories.Delivery) {
        let (voter, message) = (delivery.voter, delivery.message)
        node.platform.directories.withStoppedNodeDirectory(at: delivery.path) { volume in
            Result { () throws(SystemError) in try Self.apply(message, to: voter, in: volume) }
        } completion: { [self] result in
            if let next = voterDirectories.busy.removeValue(forKey: voter.voter) ?? nil, !isStopped {
                voterDirectories.busy[voter.voter] = .some(nil)
                start(next)
            }
            switch result {
            case .success(let reply): if let reply { handleViewMessage(reply) }
            case .failure(let error): logUnreachableDirectory(of: voter, reason: "\(error)")
            }
        }
    }

    private static func apply(_ message: ViewMessage, to voter: ExitedVoter, in volume: any Volume) throws(SystemError)
        -> ViewMessage?
    {
        // Dropped: the reason why the files are unusable, which their own node reports when it starts.
        guard let files = try? NodeFiles(reading: volume), let identity = files.identity, var record = files.record,
            StoreHolder(name: identity.name, store: identity.disk) == voter.voter, !identity.isOutdated
        else { throw SystemError(operation: "read the votes of \(voter.voter.name)", code: ESTALE) }
        let reply = voter.handle(message, updating: &record)
        // Write the record even if it is unchanged, because the process may have exited before its own write was synced.
        try volume.replaceBothCopiesBlocking(of: StoredNode.viewFile, with: record.encodedFileContents())
        return reply
    }

    private func logUnreachableDirectory(of voter: ExitedVoter, reason: String) {
        guard voterDirectories.lastLoggedView != view?.number else { return }
        voterDirectories.lastLoggedView = view?.number
        node.logger.warning(
            "cannot record a decision in the data directory of an exited node, so this node may have to wait for a quorum",
            metadata: ["node": "\(voter.voter.name)", "reason": "\(reason)"])
    }
}
