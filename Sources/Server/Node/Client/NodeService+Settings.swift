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
        return await actors.queue.currentSettings
    }

    func change(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await node.told { [node] done in node.views.change(operation, done) }
        guard case .done = outcome, let view = node.view else { return outcome }
        return await isInForce(view)
            ? outcome
            : .unconfirmed(
                "the change was saved, but a majority of voters has not responded, so it may not be in effect on all nodes yet"
            )
    }

    /// Asks all members whether they can read settings of a new kind. Once a view has some, nobody else can be a member.
    func hindrance(to vocabulary: UInt64, in view: View) async -> Hindrance? {
        let answers = await everybody(within: Limits.vocabularyPatience).answers
        for name in view.members.map(\.id.name).sorted() {
            guard let status = answers[name] else { return .silent(name) }
            if status.vocabulary < vocabulary { return .tooOld(name) }
        }
        return nil
    }

    /// Until the first use nothing is written that Apus 1.1 cannot read, so the way back is open.
    func useNewWords() async -> SubmissionRefusal? {
        var isRaised: Bool { (node.settings?.vocabulary ?? 0) >= Limits.vocabularyOfWaits }
        guard !isRaised else { return nil }
        guard let view = node.view else {
            return .unavailable(await unreadiness() ?? "\(node.name) has not joined a cluster yet")
        }
        switch await hindrance(to: Limits.vocabularyOfWaits, in: view) {
        case nil: break
        case .tooOld(let name): return .olderMember(name)
        case .silent(let name):
            return isRaised ? nil : .unavailable("cannot check the version of \(name), because it is not responding")
        }
        // A member can read the entries before it has the view: only nodes that join later have to be kept out.
        let outcome = await node.told { [node] done in node.views.change(.vocabulary(Limits.vocabularyOfWaits), done) }
        if case .done = outcome { return nil }
        // Many requests may be the first at once, and a node waits for few changes.
        if !isRaised { await sleep(Limits.changeInterval) }
        return isRaised ? nil : .unavailable("not all nodes have confirmed that they support this feature; try again")
    }

    /// Makes sure that every owner may write the entries of a workflow's retry.
    ///
    /// - Returns: why that is not possible now.
    func enableWorkflowRetries() async -> String? {
        guard (settings?.vocabulary ?? 0) < Limits.vocabularyOfWaits else { return nil }
        switch await useNewWords() {
        case nil: if let view = node.view, await isInForce(view) { return nil }
        case .olderMember(let name)?: return "\(name) runs an older version that cannot retry workflows; upgrade it"
        case .some: break
        }
        return "not all nodes have confirmed that they can retry workflows; try again"
    }

    /// Waits until nobody goes by an earlier view.
    private func isInForce(_ view: View) async -> Bool {
        let began = node.now
        var informed: Set<NodeName> = [node.name]
        var known: Instant?
        while true {
            let (isEverybody, isMajority) = await node.loop.run { [informed] in node.views.reach(of: view, informed) }
            if isEverybody { return true }
            let now = node.now
            if isMajority, known == nil { known = now }
            if let known, now - known >= Limits.fenceRest { return true }
            guard now - began < Limits.changePatience else { return false }
            let answers = await node.callOthers(.installed, view.number, within: Limits.changeInterval).answers
            guard informed.isSuperset(of: answers.keys) else {
                informed.formUnion(answers.keys)
                continue
            }
            await sleep(Limits.changeInterval)
        }
    }
}

extension Limits {
    fileprivate static let vocabularyPatience = Duration.seconds(2)
}
