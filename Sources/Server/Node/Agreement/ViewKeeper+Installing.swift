import ApusEventLoop
import ApusPrimitives
import ApusViews
import ApusWire

/// What follows from a view, and from not being in it.
extension ViewKeeper {
    func install(_ view: View) {
        if isSetBack(in: view) { return stopAsSetBack() }
        let previous = lastInstalled
        lastInstalled = view
        installedAt = node.now
        node.settings = view.settings
        node.door.install(view)
        evidence.removeAll()
        positions.removeAll()
        rollCall = RollCall()
        planned = nil
        salt = random.next()
        node.logger.info(
            "applied a new cluster configuration",
            metadata: [
                "view": "\(view.number)", "members": "\(view.members.map(\.id.name))",
                "voters": "\(view.voters.map(\.name))",
            ])
        node.logger.debug(
            "ledger assignments",
            metadata: [
                "view": "\(view.number)",
                "ledgers": "\(view.ledgers.map { "\($0.id)/\($0.term) \($0.primary.name) \($0.backups.map(\.name))" })",
            ])
        if previous?.cluster != view.cluster { joined(view.cluster) }
        let wasListed = previous?.member(node.identity) != nil
        node.replicas.install(view)
        node.fence.install(view)
        // A process may stand still before it ends, while it writes a trace of its stack: its link does not tell then.
        for member in previous?.members ?? [] where view.member(member.id) == nil { node.suspectWork(of: member.id) }
        node.colleagues.queue.onLoop { $0.install(view, after: previous) }
        node.colleagues.slots.onLoop { $0.install(view) }
        node.results.install(view, after: previous)
        node.past.viewChanged()
        node.colleagues.desk.onLoop { $0.viewInstalled() }
        link(node.colleagues.membership.onLoop { $0.members })
        node.fence.viewInstalled(view)
        node.colleagues.membership.onLoop { $0.handle(.viewChanged(number: view.number, of: view.cluster)) }
        if wasListed, view.member(node.identity) == nil, !node.colleagues.queue.onLoop({ $0.isDraining }) {
            returnUnderNewGeneration()
        }
        lookForSuccessor()
        tell(.installed(view, isVoter: agreement.isVoter))
        endForcing(with: view)
        departed(in: view, after: previous)
        settleChanges(with: view)
        tellInstalled(view)
        reconsider()
    }

    /// Whether the view lists a start of this node with this disk of which the disk knows nothing. Each start is written down
    /// before anybody hears of it.
    private func isSetBack(in view: View) -> Bool {
        guard let starts, let member = view.member(node.name), member.profile.disk == node.profile.disk else {
            return false
        }
        return member.id.generation > starts.former && member.id.generation < starts.present
    }

    private func stopAsSetBack() {
        let identity = DiskIdentity(
            name: node.name, cluster: node.configuration.cluster, disk: node.profile.disk, store: node.profile.store,
            isSetBack: true)
        node.logger.critical("\(StoredNode.setBack)")
        // So that it is not started again as if nothing were wrong.
        node.volume.replace(StoredNode.identityFile, with: identity.fileBytes()) { [node] _ in
            node.colleagues.node.stopBecause(StoredNode.setBack)
        }
    }

    private func joined(_ cluster: ClusterID) {
        node.transport.setIdentity(node.identity, cluster: cluster)
        node.colleagues.registry.onLoop { $0.joined(cluster) }
    }

    /// This generation was removed, or called dead, which is final. What it owned belongs to others by now; it steps
    /// down from all, keeps its promises and its disk, and comes back as a new generation. Its running tasks go on:
    /// they report to the new primaries.
    func returnUnderNewGeneration(above former: Generation = Generation(0)) {
        guard !isReturning, !isStopped, !node.colleagues.queue.onLoop({ $0.isDraining }) else { return }
        isReturning = true
        var record = agreement.record
        // The next one, and not that of the clock: whoever has been started under this name since is later, and keeps it.
        record.generation = max(record.generation, former)
        record.generation = record.nextGeneration(millisecondsSince1970: 0)
        node.volume.replace(StoredNode.viewFile, with: record.fileBytes()) {
            [self, generation = record.generation] result in
            resume(as: generation, result)
        }
    }

    private func resume(as generation: Generation, _ result: Result<Void, SystemError>) {
        isReturning = false
        guard case .success = result else {
            return node.colleagues.node.stopBecause("cannot write this node's new generation number to disk: \(result)")
        }
        // Promises may have been made while the file was being written.
        var newest = agreement.record
        newest.generation = generation
        let identity = NodeID(name: node.name, generation: generation)
        node.logger.warning(
            "rejoining the cluster as a new instance (generation) of this node",
            metadata: ["generation": "\(generation)"])
        node.identity = identity
        epoch += 1
        agreement = ViewAgreement(
            myself: Member(id: identity, profile: node.profile), record: newest, installed: agreement.installed,
            settings: Self.settings(node.configuration), seed: random.next())
        node.transport.setIdentity(identity, cluster: newest.view?.cluster)
        node.fence.returned()
        node.colleagues.queue.onLoop { $0.returned(as: identity) }
        node.colleagues.slots.onLoop { $0.release() }
        node.colleagues.membership.onLoop { $0.handle(.restart(identity)) }
        membershipChanged()
        setTimer()
    }
}
