import ApusEventLoop
import ApusPrimitives
import ApusViews
import ApusWire

/// Installs views in the node's components, and rejoins the cluster when a view removes this node.
extension ViewDriver {
    func install(_ view: View) {
        if isDataOutdated(in: view) { return stopWithOutdatedData() }
        let previous = lastInstalled
        lastInstalled = view
        absence.recordViewInstalled(at: node.now)
        node.settings = view.settings
        node.authenticator.install(view)
        positionSurvey.resetForNewView()
        planning = PlanningState(salt: random.next())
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
        if previous?.cluster != view.cluster { handleClusterJoined(view.cluster) }
        let wasListed = previous?.member(node.identity) != nil
        node.replicas.install(view)
        node.fence.install(view)
        // A crashing process may hang while it prints a backtrace, so its link can stay open until a view removes it.
        for member in previous?.members ?? [] where view.member(member.id) == nil {
            node.reportCrashSuspects(of: member.id)
        }
        node.components.queue.onLoop { $0.install(view, after: previous) }
        node.components.slots.onLoop { $0.install(view) }
        node.results.install(view, after: previous)
        node.history.handleViewChange()
        node.components.workerRequests.onLoop { $0.handleViewInstalled() }
        updateLinks(node.components.membership.onLoop { $0.members })
        node.fence.handleViewInstalled(view)
        node.components.membership.onLoop { $0.handle(.viewChanged(number: view.number, of: view.cluster)) }
        if wasListed, view.member(node.identity) == nil, !node.components.queue.onLoop({ $0.isDraining }) {
            rejoinWithNewGeneration()
        }
        stopIfReplacedByLiveNode()
        tieBreaker.handle(.installed(view, isVoter: agreement.isVoter))
        finishForcedRecovery(with: view)
        propagation.recordDepartures(in: view, after: previous)
        resolvePendingChanges(with: view)
        propagation.notifyWaiters(view)
        replan()
    }

    /// Returns whether the view lists a start of this node, on this disk, that the disk has no record of. Each start is
    /// persisted before peers learn of it, so the data directory must be an outdated copy.
    private func isDataOutdated(in view: View) -> Bool {
        guard let starts, let member = view.member(node.name), member.profile.disk == node.profile.disk else {
            return false
        }
        return member.id.generation > starts.former && member.id.generation < starts.present
    }

    private func stopWithOutdatedData() {
        let identity = DiskIdentity(
            name: node.name, cluster: node.configuration.cluster, disk: node.profile.disk, store: node.profile.store,
            isOutdated: true)
        node.logger.critical("\(StoredNode.outdatedCopyMessage)")
        // Persist the flag so that a restart fails with the same error.
        node.platform.volume.replace(StoredNode.identityFile, with: identity.fileBytes()) { [node] _ in
            node.components.node.requestStop(StoredNode.outdatedCopyMessage)
        }
    }

    private func handleClusterJoined(_ cluster: ClusterID) {
        node.transport.setIdentity(node.identity, cluster: cluster)
        node.components.registry.onLoop { $0.handleClusterJoined(cluster) }
    }

    /// Rejoins under a new generation after this one was removed or declared dead, which is final. The node steps down
    /// from all its ledgers, which now have other owners, but keeps its Paxos promises and its disk. Running tasks
    /// continue and report to the new primaries.
    func rejoinWithNewGeneration(above former: Generation = Generation(0)) {
        guard !isRejoining, !isStopped, !node.components.queue.onLoop({ $0.isDraining }) else { return }
        isRejoining = true
        var record = agreement.record
        // Increment the generation instead of using the clock, so that a process that has since started under this name
        // stays later and keeps the name.
        record.generation = max(record.generation, former)
        record.generation = record.nextGeneration(millisecondsSince1970: 0)
        node.platform.volume.replace(StoredNode.viewFile, with: record.fileBytes()) {
            [self, generation = record.generation] result in
            finishRejoin(as: generation, result)
        }
    }

    private func finishRejoin(as generation: Generation, _ result: Result<Void, SystemError>) {
        isRejoining = false
        guard case .success = result else {
            return node.components.node.requestStop("cannot write this node's new generation number to disk: \(result)")
        }
        // The voter may have made promises while the file was being written.
        var newest = agreement.record
        newest.generation = generation
        let identity = NodeID(name: node.name, generation: generation)
        node.logger.warning(
            "rejoining the cluster as a new instance (generation) of this node",
            metadata: ["generation": "\(generation)"])
        node.identity = identity
        recordWriter.abandonEarlierWrites()
        agreement = ViewAgreement(
            myself: Member(id: identity, profile: node.profile), record: newest, installed: agreement.installed,
            settings: Self.agreementSettings(for: node.configuration), seed: random.next())
        node.transport.setIdentity(identity, cluster: newest.view?.cluster)
        node.fence.handleRejoin()
        node.components.queue.onLoop { $0.handleRejoin(as: identity) }
        node.components.slots.onLoop { $0.releaseUnstartedLeases() }
        node.components.membership.onLoop { $0.handle(.restart(identity)) }
        handleMembershipChange()
        setTimer()
    }
}
