import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// Settings that hold for the whole cluster.
///
/// A change is answered when nobody goes by the settings before it any more: every node that was a member has installed a view
/// with it, or its permit to start and accept anything (rule R3) has run out since. A voter that has installed the view
/// gives no permit to those that have not, so that is so when a majority of the voters has had it for as long as a permit
/// lasts. Who asks any node for the settings that hold now (`currentSettings`) is told those, or nothing.
extension NodeService {
    var settings: ClusterSettings? { node.settings }

    func currentSettings() async -> ClusterSettings? {
        return await components.queue.currentSettings
    }

    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await node.awaitOnLoop { [node] done in node.views.changeSettings(operation, done) }
        guard case .applied = outcome, let view = node.view else { return outcome }
        return await waitUntilInEffect(view)
            ? outcome
            : .unconfirmed(
                "the change was saved, but a majority of voters has not responded, so it may not be in effect on all nodes yet"
            )
    }

    /// Asks all members whether they can read settings of a new kind. Once a view has some, nobody else can be a member.
    func upgradeBlocker(for featureLevel: UInt64, in view: View) async -> UpgradeBlocker? {
        let responses = await collectStatuses(within: Limits.featureLevelCheckTimeout).responses
        for name in view.members.map(\.id.name).sorted() {
            guard let status = responses[name] else { return .unresponsive(name) }
            if status.featureLevel < featureLevel { return .memberTooOld(name) }
        }
        return nil
    }

    /// Until the first use nothing is written that Apus 1.1 cannot read, so the way back is open.
    func raiseFeatureLevel() async -> SubmissionRejection? {
        var isRaised: Bool { (node.settings?.featureLevel ?? 0) >= Limits.waitsFeatureLevel }
        guard !isRaised else { return nil }
        guard let view = node.view else {
            return .unavailable(await notReadyReason() ?? "\(node.name) has not joined a cluster yet")
        }
        switch await upgradeBlocker(for: Limits.waitsFeatureLevel, in: view) {
        case nil: break
        case .memberTooOld(let name): return .olderMember(name)
        case .unresponsive(let name):
            return isRaised ? nil : .unavailable("cannot check the version of \(name), because it is not responding")
        }
        // A member can read the entries before it has the view: only nodes that join later have to be kept out.
        let outcome = await node.awaitOnLoop { [node] done in
            node.views.changeSettings(.featureLevel(Limits.waitsFeatureLevel), done)
        }
        if case .applied = outcome { return nil }
        // Many requests may be the first at once, and a node waits for few changes.
        if !isRaised { await sleep(Limits.changeInterval) }
        return isRaised ? nil : .unavailable("not all nodes have confirmed that they support this feature; try again")
    }

    /// Makes sure that every owner may write the entries of a workflow's retry.
    ///
    /// - Returns: why that is not possible now.
    func enableWorkflowRetries() async -> String? {
        guard (settings?.featureLevel ?? 0) < Limits.waitsFeatureLevel else { return nil }
        switch await raiseFeatureLevel() {
        case nil: if let view = node.view, await waitUntilInEffect(view) { return nil }
        case .olderMember(let name)?: return "\(name) runs an older version that cannot retry workflows; upgrade it"
        case .some: break
        }
        return "not all nodes have confirmed that they can retry workflows; try again"
    }

    /// Waits until nobody goes by an earlier view.
    private func waitUntilInEffect(_ view: View) async -> Bool {
        let startedAt = node.now
        var informed: Set<NodeName> = [node.name]
        var majorityReachedAt: Instant?
        while true {
            let (isInstalledEverywhere, isMajority) = await node.loop.run { [informed] in
                node.views.propagation(of: view, informed)
            }
            if isInstalledEverywhere { return true }
            let now = node.now
            if isMajority, majorityReachedAt == nil { majorityReachedAt = now }
            if let majorityReachedAt, now - majorityReachedAt >= Limits.fencingDelay { return true }
            guard now - startedAt < Limits.settingsChangeTimeout else { return false }
            let responses = await node.callPeers(.awaitView, view.number, within: Limits.changeInterval).responses
            guard informed.isSuperset(of: responses.keys) else {
                informed.formUnion(responses.keys)
                continue
            }
            await sleep(Limits.changeInterval)
        }
    }
}

extension Limits {
    fileprivate static let featureLevelCheckTimeout = Duration.seconds(2)
}
