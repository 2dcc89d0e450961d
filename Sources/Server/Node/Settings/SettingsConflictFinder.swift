import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Checks that all members support a settings change, and finds the changes that must precede it.
struct SettingsConflictFinder: Sendable {
    enum Finding {
        /// The change may be proposed once these operations are in effect.
        case allowed(after: [SettingsOperation])
        case failed(SettingsOutcome)
    }

    let node: NodeContext

    func check(_ operation: SettingsOperation) async -> Finding {
        guard let view = node.view else { return .allowed(after: []) }
        let current = view.settings
        if operation.needsSQSFeatureLevel, current.featureLevel < Limits.sqsFeatureLevel,
            let blocker = await node.settingsService.upgradeBlocker(for: Limits.sqsFeatureLevel, in: view)
        {
            return .failed(outcome(for: blocker))
        }
        // Dropped: the rejection of an invalid operation, because proposing the operation reports it.
        guard let next = try? current.applying(operation, forViewNumber: view.number &+ 1) else {
            return .allowed(after: [])
        }
        let toggled = current.queuesWithKeyLimits.symmetricDifference(next.queuesWithKeyLimits)
        let now = Timestamp(milliseconds: min(max(node.timestamp.milliseconds, 0), Limits.lastMillisecond))
        let scopeChange: [SettingsOperation] =
            toggled.isEmpty ? [] : [.idempotencyScopeChange(queues: toggled.indexSorted(), at: now)]
        guard current.featureLevel < Limits.keyClaimsFeatureLevel else { return .allowed(after: scopeChange) }
        let needsLevel = next.needsKeyClaimsLevel(replacing: current)
        guard needsLevel || !toggled.isEmpty else { return .allowed(after: []) }
        guard let blocker = await node.settingsService.upgradeBlocker(for: Limits.keyClaimsFeatureLevel, in: view)
        else {
            return .allowed(after: [.featureLevel(Limits.keyClaimsFeatureLevel)] + scopeChange)
        }
        // Apus 1.3 can add or remove the limits of an empty queue.
        if case .memberTooOld = blocker, !needsLevel, await areEmpty(toggled, under: current) {
            return .allowed(after: [])
        }
        return .failed(outcome(for: blocker))
    }

    private func outcome(for blocker: UpgradeBlocker) -> SettingsOutcome {
        switch blocker {
        case .memberTooOld(let name): .conflict(.memberTooOld(name))
        case .unresponsive(let name): .unavailable("cannot check the version of \(name), because it is not responding")
        }
    }

    /// Returns whether the queues certainly have no task that could run apart from its key's home.
    private func areEmpty(_ queues: Set<String>, under settings: ClusterSettings) async -> Bool {
        let statuses = await node.fanOut.collectStatuses()
        for queue in node.reportBuilder.queueSummaries(from: statuses) where queues.contains(queue.name) {
            // A retried dead letter stays in its ledger, where the home of its key could not count it.
            let hasDeadLetters =
                queue.depth[.failed] ?? 0 > 0 && settings.queueSettings(named: queue.name).perKey.isEmpty
            if hasDeadLetters || queue.depth.contains(where: { !$0.key.isFinal && $0.value > 0 }) { return false }
        }
        return statuses.missing.isEmpty
    }
}

extension ClusterSettings {
    var queuesWithKeyLimits: Set<String> { Set(queues.filter { !$0.perKey.isEmpty }.map(\.name)) }
}
