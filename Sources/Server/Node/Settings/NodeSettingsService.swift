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

    var lastSeen: ClusterSettings? { node.settings }

    func currentSettings() async -> ClusterSettings? {
        return await node.queue.currentSettings
    }

    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await applyChange(operation)
        switch outcome {
        case .rejected:
            // The change was checked against this node's settings, which may be outdated.
            return await currentSettings() == nil ? .unavailable("\(node.name) cannot reach a quorum") : outcome
        case .applied, .unavailable, .unconfirmed: return outcome
        }
    }

    private func applyChange(_ operation: SettingsOperation) async -> SettingsOutcome {
        if let scopeChange = idempotencyScopeChange(before: operation) {
            guard case .applied = await proposeAndConfirm(scopeChange) else {
                return .unavailable("not all nodes have confirmed that they are ready for this change; try again")
            }
        }
        return await proposeAndConfirm(operation)
    }

    /// Returns the change that must be in effect before `operation` adds or removes a queue's limits per key, or nil if
    /// it does neither. See `IdempotencyScopes.swift`.
    private func idempotencyScopeChange(before operation: SettingsOperation) -> SettingsOperation? {
        // Dropped: the rejection of an invalid operation, because proposing the operation reports it.
        guard let view = node.view, let next = try? view.settings.applying(operation, forViewNumber: view.number &+ 1)
        else { return nil }
        let toggled = view.settings.queuesWithKeyLimits.symmetricDifference(next.queuesWithKeyLimits)
        let now = Timestamp(milliseconds: min(max(node.timestamp.milliseconds, 0), Limits.lastMillisecond))
        return toggled.isEmpty ? nil : .idempotencyScopeChange(queues: toggled.indexSorted(), at: now)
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
