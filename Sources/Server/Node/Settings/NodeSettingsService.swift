import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// Reads and changes the cluster-wide settings.
///
/// A change is confirmed once no node uses the previous settings: every member has either installed a view with the
/// change, or its permit to accept and start tasks has expired (rule R3). A voter that has installed the view denies
/// permits to nodes that have not. All old permits have therefore expired once a quorum has had the view for the
/// lifetime of a permit. From then on, `currentSettings()` returns either the new settings or nil on every node.
struct NodeSettingsService: SettingsService {
    let node: NodeContext

    var healthService: NodeHealthService { NodeHealthService(node: node) }
    private var components: NodeComponents { node.components }
    private var fanOut: ClusterFanOut { ClusterFanOut(node: node) }

    /// Returns whether the node `owner` reports a feature level below `featureLevel`, which means that it runs an older
    /// release. Returns false if `owner` is nil or does not respond.
    func hasLowerFeatureLevel(_ owner: NodeName?, than featureLevel: UInt64) async -> Bool {
        guard let owner, owner != node.name, (node.settings?.featureLevel ?? 0) < featureLevel,
            case .success(let status) = await node.rpc.call(.status, (), at: owner, within: .seconds(2))
        else { return false }
        return status.featureLevel < featureLevel
    }

    var lastSeen: ClusterSettings? { node.settings }

    func currentSettings() async -> ClusterSettings? {
        return await components.queue.currentSettings
    }

    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await node.awaitCallbackOnLoop { [node] done in node.views.changeSettings(operation, done) }
        guard case .applied = outcome, let view = node.view else { return outcome }
        return await confirmViewIsInEffect(view)
            ? outcome
            : .unconfirmed(
                "the change was saved, but a majority of voters has not responded, so it may not be in effect on all nodes yet"
            )
    }

    /// Returns the first member that does not confirm support for `featureLevel`, or nil if all members do. Only
    /// current members need checking, because older nodes cannot join once a view contains settings of that level.
    func upgradeBlocker(for featureLevel: UInt64, in view: View) async -> UpgradeBlocker? {
        let responses = await fanOut.collectStatuses(within: Limits.featureLevelCheckTimeout).responses
        for name in view.members.map(\.id.name).sorted() {
            guard let status = responses[name] else { return .unresponsive(name) }
            if status.featureLevel < featureLevel { return .memberTooOld(name) }
        }
        return nil
    }

    /// Raises the cluster's feature level when a new feature is first used. Until then, nodes write only data that Apus
    /// 1.1 can read, so a downgrade remains possible. Returns nil on success, or the reason why the level cannot be
    /// raised.
    func raiseFeatureLevel() async -> SubmissionRejection? {
        var isRaised: Bool { (node.settings?.featureLevel ?? 0) >= Limits.waitsFeatureLevel }
        guard !isRaised else { return nil }
        guard let view = node.view else {
            return .unavailable(await healthService.notReadyReason() ?? "\(node.name) has not joined a cluster yet")
        }
        switch await upgradeBlocker(for: Limits.waitsFeatureLevel, in: view) {
        case nil: break
        case .memberTooOld(let name): return .olderMember(name)
        case .unresponsive(let name):
            return isRaised ? nil : .unavailable("cannot check the version of \(name), because it is not responding")
        }
        // There is no need to wait until all members have the view. They can already read the new entries, and the view
        // only has to exclude older nodes that join later.
        let outcome = await node.awaitCallbackOnLoop { [node] done in
            node.views.changeSettings(.featureLevel(Limits.waitsFeatureLevel), done)
        }
        if case .applied = outcome { return nil }
        // Many requests may try to raise the level at once, and a node queues only a few changes. Another request may
        // still succeed.
        if !isRaised { await node.scheduler.sleep(for: Limits.changeInterval) }
        return isRaised ? nil : .unavailable("not all nodes have confirmed that they support this feature; try again")
    }

    /// Raises the cluster's feature level if needed, so that every task owner is allowed to write the ledger entries of
    /// a workflow retry.
    ///
    /// - Returns: nil on success, or the reason why the level cannot be raised now.
    func enableWorkflowRetriesReturningProblem() async -> String? {
        guard (node.settings?.featureLevel ?? 0) < Limits.waitsFeatureLevel else { return nil }
        switch await raiseFeatureLevel() {
        case nil: if let view = node.view, await confirmViewIsInEffect(view) { return nil }
        case .olderMember(let name)?: return "\(name) runs an older version that cannot retry workflows; upgrade it"
        case .some: break
        }
        return "not all nodes have confirmed that they can retry workflows; try again"
    }

    /// Waits until no node can act on a view older than `view`. Returns false on timeout.
    private func confirmViewIsInEffect(_ view: View) async -> Bool {
        let startedAt = node.now
        var informed: Set<NodeName> = [node.name]
        var majorityReachedAt: Instant?
        while true {
            let (isInstalledEverywhere, isMajority) = await node.loop.run { [informed] in
                node.views.propagation.propagationProgress(of: view, informedNodes: informed)
            }
            if isInstalledEverywhere { return true }
            let now = node.now
            if isMajority, majorityReachedAt == nil { majorityReachedAt = now }
            if let majorityReachedAt, now - majorityReachedAt >= Limits.fencingDelay { return true }
            guard now - startedAt < Limits.settingsChangeTimeout else { return false }
            let responses = await node.rpc.callPeers(.awaitView, view.number, within: Limits.changeInterval).responses
            guard informed.isSuperset(of: responses.keys) else {
                informed.formUnion(responses.keys)
                continue
            }
            await node.scheduler.sleep(for: Limits.changeInterval)
        }
    }
}

extension Limits {
    fileprivate static let featureLevelCheckTimeout = Duration.seconds(2)
}
