import ApusEventLoop
import ApusPrimitives
import ApusViews
import ApusWire

/// Installs views in the node's components, and rejoins the cluster when a view removes this node.
extension ViewDriver {
    func install(_ view: View) {
        if isDataDirectoryOutdated(accordingTo: view) { return stopNodeBecauseDataIsOutdated() }
        let previous = lastInstalled
        lastInstalled = view
        absence.recordViewInstalled(at: node.now)
        node.settings = view.settings
        node.authenticator.install(view)
        positionSurvey = PositionSurvey()
        unusedLedgers.install(view, after: previous)
        voterDirectories.paths = voterDirectories.paths.filter { view.voters.contains($0.key) }
        overridingSince = nil
        if view.member(node.identity) != nil { hasBeenMember = true }
        if let known = previous ?? node.replicas.onLoop({ $0.view }) {
            logDiscardedSettings(of: known, replacedBy: view)
            if known.settings.featureLevel < Limits.featureLevel, view.settings.featureLevel >= Limits.featureLevel {
                node.logger.info("the cluster now uses this release's data formats, and cannot be rolled back")
            }
        }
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
                "ledgers":
                    "\(view.ledgers.map { "\($0.id)/\($0.term) \($0.primary.name) \($0.secondaries.map(\.name))" })",
            ])
        if previous?.cluster != view.cluster { publishJoinedClusterID(view.cluster) }
        let wasListed = previous?.member(node.identity) != nil
        node.replicas.onLoop { $0.install(view) }
        node.permitManager.onLoop { $0.install(view) }
        // A removed member may have been crashed by one of its running tasks, so report those tasks as suspects. The
        // report is normally sent when the member's connection closes. However, a crashing process may hang while it
        // prints a backtrace, and then the connection stays open.
        for member in previous?.members ?? [] where view.member(member.id) == nil {
            node.reportCrashSuspects(of: member.id)
        }
        node.queue.onLoop { $0.install(view, after: previous) }
        node.slots.onLoop { $0.install(view) }
        node.resultRepairer.onLoop { $0.install(view, after: previous) }
        node.history.onLoop { $0.handleViewChange() }
        node.workerRequests.onLoop { $0.handleViewInstalled() }
        updatePeerConnections(for: node.membership.onLoop { $0.members })
        node.permitManager.onLoop { $0.updatePermit(forInstalledView: view) }
        node.membership.onLoop { $0.handle(.viewChanged(number: view.number, of: view.cluster)) }
        if wasListed, view.member(node.identity) == nil, !node.queue.onLoop({ $0.isDraining }) {
            rejoinWithNewGeneration()
        }
        stopIfReplacedByLiveNode()
        tieBreaker.handle(.installed(view, isVoter: agreement.isVoter))
        finishForcedRecovery(with: view)
        propagation.recordDepartures(in: view, after: previous)
        resolvePendingSettingsChanges(with: view)
        propagation.notifyWaiters(ofInstalledView: view)
        // The requests of impaired members have just expired. Other effects of the same event may still be pending.
        node.scheduler.executeLater { [self] in if !isStopped { updateVoterLiveness() } }
        node.scheduler.executeLater { [self] in requireBaseFeatureLevel() }
        planNextViewIfNeeded()
    }

    /// Returns whether the data directory is an outdated copy, such as a restored disk snapshot. Each start of a node
    /// saves its generation number to the directory before peers learn of it. The directory is therefore outdated if
    /// `view` lists an earlier start of this node with a generation that the directory never saved.
    private func isDataDirectoryOutdated(accordingTo view: View) -> Bool {
        guard let starts, let member = view.member(node.name), member.profile.disk == node.profile.disk else {
            return false
        }
        return member.id.generation > starts.former && member.id.generation < starts.present
    }

    private func stopNodeBecauseDataIsOutdated() {
        node.logger.critical("\(StoredNode.outdatedCopyExitReason)")
        // Stop voting at once. The next start finds the mark on disk, and repairs the directory.
        stop()
        node.scrubber.onLoop { scrubber in
            scrubber.markDirectoryOutdated { [node] in
                node.core.requestStop(reason: StoredNode.outdatedCopyExitReason)
            }
        }
    }

    private func publishJoinedClusterID(_ cluster: ClusterID) {
        node.transport.setIdentity(node.identity, cluster: cluster)
        node.registryActor.onLoop { $0.registerAsMember(of: cluster) }
    }

    /// Rejoins the cluster under a new generation number, because a generation that was removed or declared dead can
    /// never return.
    ///
    /// The node gives up all its ledgers, which now have other owners. It keeps its Paxos promises and its data
    /// directory. Running tasks continue, and report their outcomes to the ledgers' new primaries.
    func rejoinWithNewGeneration(above previousGeneration: Generation = Generation(0)) {
        guard !isRejoining, !isStopped, !node.queue.onLoop({ $0.isDraining }) else { return }
        isRejoining = true
        var record = agreement.record
        // Increment the generation number instead of deriving it from the clock, as a new process does. Another process
        // may have started under this node's name in the meantime. That process must keep the name, and the name goes
        // to the higher generation.
        record.generation = max(record.generation, previousGeneration)
        record.generation = record.nextGeneration
        recordWriter.replaceFile(with: record) { [self, generation = record.generation] result in
            finishRejoin(as: generation, writeResult: result)
        }
    }

    private func finishRejoin(as generation: Generation, writeResult result: Result<Void, SystemError>) {
        isRejoining = false
        guard case .success = result else {
            return node.core.requestStop(
                reason: "cannot write this node's new generation number to disk: \(result)")
        }
        // Read the voter record again instead of reusing the one that was written, because this node may have made
        // further Paxos promises during the write.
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
        node.permitManager.onLoop { $0.revokePermitForRejoin() }
        node.queue.onLoop { $0.releaseLedgersAndRejoin(as: identity) }
        node.slots.onLoop { $0.releaseUnstartedLeases() }
        node.membership.onLoop { $0.handle(.restart(identity)) }
        handleMembershipChange()
        setAlarmForNextDeadline()
    }
}
