import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// Reads and changes the cluster-wide settings, which are stored in the cluster view.
///
/// A change is confirmed once no node can act on the previous settings. A node can accept and start tasks only while it
/// holds a permit, which is a time-limited grant from a quorum of voters (rule R3). Every member must therefore either
/// have installed a view with the change, or have an expired permit.
///
/// A voter that has installed the new view denies permits to nodes that have not. All old permits have therefore
/// expired once a quorum has had the view for the lifetime of a permit. From then on, `currentSettings()` returns
/// either the new settings or nil on every node.
struct NodeSettingsService: SettingsService {
    let node: NodeContext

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
        return await node.queue.currentSettings
    }

    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await applyChange(operation)
        switch outcome {
        case .rejected, .conflict:
            // The change was checked against this node's settings, which may be outdated.
            return await currentSettings() == nil ? .unavailable("\(node.name) cannot reach a quorum") : outcome
        case .applied, .unavailable, .unconfirmed: return outcome
        }
    }

    private func applyChange(_ requested: SettingsOperation) async -> SettingsOutcome {
        var operation = requested
        // Below this level, no queue has limits per key. A request to remove them must not raise the level.
        if case .queue(let name, let fields) = operation, let level = node.settings?.featureLevel,
            level < Limits.sqsFeatureLevel
        {
            operation = .queue(name, fields.filter { $0 != .keyConcurrency(nil) && $0 != .keyRate(nil) })
        }
        // Earlier releases cannot read the guard, so only the caller's own check applies until they are upgraded.
        if case .unlessLockingOut(let plain, _, _) = operation, let view = node.view,
            view.settings.featureLevel < Limits.taskFilesFeatureLevel,
            await node.fanOut.collectStatuses(within: Limits.featureLevelCheckTimeout).responses.values.contains(
                where: {
                    $0.featureLevel < Limits.taskFilesFeatureLevel
                })
        {
            operation = plain
        }
        switch await SettingsConflictFinder(node: node).check(operation) {
        case .failed(let failure): return failure
        case .allowed(let prerequisites):
            for prerequisite in prerequisites {
                guard case .applied = await proposeAndConfirm(prerequisite) else {
                    return .unavailable("not all nodes have confirmed that they are ready for this change; try again")
                }
            }
            return await proposeAndConfirm(operation)
        }
    }

    private func proposeAndConfirm(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await node.awaitCallbackOnLoop { [node] done in
            node.views.onLoop { $0.changeSettings(operation, done) }
        }
        guard case .applied = outcome, let view = node.view else { return outcome }
        return await confirmViewIsInEffect(view)
            ? outcome
            : .unconfirmed(
                "the change was saved, but a majority of voters has not responded, so it may not be in effect on all nodes yet"
            )
    }

    /// Returns the first member that does not confirm support for `featureLevel`, or nil if all members confirm it.
    /// Checking the current members is enough: once the cluster view contains settings of that level, nodes that run an
    /// older release cannot join.
    func upgradeBlocker(for featureLevel: UInt64, in view: View) async -> UpgradeBlocker? {
        let responses = await node.fanOut.collectStatuses(within: Limits.featureLevelCheckTimeout).responses
        for name in view.members.map(\.id.name).indexSorted() {
            guard let status = responses[name] else { return .unresponsive(name) }
            if status.featureLevel < featureLevel { return .memberTooOld(name) }
        }
        return nil
    }

    /// Raises the cluster's feature level when a new feature is first used. Until then, nodes write only data that Apus
    /// 1.1 can read, so a downgrade remains possible. Returns nil on success, or the reason why the level cannot be
    /// raised.
    func raiseFeatureLevel() async -> SubmissionRejection? { await raiseFeatureLevel(to: Limits.waitsFeatureLevel) }

    func raiseFeatureLevel(to level: UInt64) async -> SubmissionRejection? {
        var isRaised: Bool { (node.settings?.featureLevel ?? 0) >= level }
        guard !isRaised else { return nil }
        guard let view = node.view else {
            return .unavailable(
                await node.healthService.notReadyReason() ?? "\(node.name) has not joined a cluster yet")
        }
        switch await upgradeBlocker(for: level, in: view) {
        case nil: break
        case .memberTooOld(let name): return .olderMember(name)
        case .unresponsive(let name):
            return isRaised ? nil : .unavailable("cannot check the version of \(name), because it is not responding")
        }
        // Propose the new feature level, but do not wait until every member has received it. All current members can
        // already read the new kinds of ledger entries. The recorded level only serves to keep older nodes from joining
        // later.
        let outcome = await node.awaitCallbackOnLoop { [node] done in
            node.views.onLoop { $0.changeSettings(.featureLevel(level), done) }
        }
        if case .applied = outcome { return nil }
        // This request did not raise the feature level, but a concurrent request may still do so, so wait briefly and
        // check again. Many requests may try at once, and a node queues only a few settings changes.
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

    func confirmSettingsAreInEffect() async -> Bool {
        guard let view = node.view else { return false }
        return await confirmViewIsInEffect(view)
    }

    /// Waits until no node can act on a view older than `view`. Returns false on timeout.
    private func confirmViewIsInEffect(_ view: View) async -> Bool {
        let startedAt = node.now
        var informed: Set<NodeID> = [node.identity]
        var majorityReachedAt: Instant?
        while true {
            let (isInstalledEverywhere, isMajority) = await node.views.run { [informed] in
                $0.propagation.propagationProgress(of: view, informedProcesses: informed)
            }
            if isInstalledEverywhere { return true }
            let now = node.now
            if isMajority, majorityReachedAt == nil { majorityReachedAt = now }
            if let majorityReachedAt, now - majorityReachedAt >= Limits.fencingDelay { return true }
            guard now - startedAt < Limits.settingsChangeTimeout else { return false }
            let others = (node.view ?? view).members.map(\.id).filter { !informed.contains($0) }
            let confirmed = await concurrentMap(others) { await hasInstalled(view, at: $0) ? $0 : nil }.compactMap(
                \.self)
            informed.formUnion(confirmed)
            if confirmed.isEmpty { await node.scheduler.sleep(for: Limits.changeInterval) }
        }
    }

    private func hasInstalled(_ view: View, at process: NodeID) async -> Bool {
        await node.awaitCallbackOnLoop { [node] done in
            node.rpc.call(.awaitView, view.number, at: process, within: Limits.changeInterval) { result in
                // Dropped: the error, because the caller asks again.
                if case .success = result { done(true) } else { done(false) }
            }
        }
    }
}

extension Limits {
    fileprivate static let featureLevelCheckTimeout = Duration.seconds(2)
}
