import ApusPrimitives
import ApusService
import ApusViews

/// Settings that hold for the whole cluster.
///
/// A change is answered when nobody goes by the settings before it any more: every node that was a member has installed a view
/// with it, or its permit to start and accept anything (rule R3) has run out since. A voter that has installed the view
/// gives no permit to those that have not, so that is so when a majority of the voters has had it for as long as a permit
/// lasts. Who asks any node for the settings that hold now (`currentSettings`) is told those, or nothing.
extension NodeService {
    var settings: ClusterSettings? { node.settings }

    func currentSettings() async -> ClusterSettings? {
        #if PLANTED_BUGS
        if PlantedBug.isActive(.settingsUnvouched) { return node.settings }
        #endif
        return await actors.queue.currentSettings
    }

    func change(_ operation: SettingsOperation) async -> SettingsOutcome {
        let outcome = await node.told { [node] done in node.views.change(operation, done) }
        #if PLANTED_BUGS
        if PlantedBug.isActive(.changeHoldsHere) { return outcome }
        #endif
        guard case .done = outcome, let view = node.view else { return outcome }
        return await isInForce(view)
            ? outcome
            : .unconfirmed(
                "it was made, but it is not known yet whether all nodes go by it: a majority of the voters has not answered"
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
    /// Which settings and questions a node can read beyond those of its first versions: all up to this number.
    static let vocabulary = vocabularyOfBackups
    static let vocabularyOfApps: UInt64 = 1
    static let vocabularyOfTokens: UInt64 = 2
    /// The questions about the past, errors and the steps of workflows.
    static let vocabularyOfPast: UInt64 = 3
    fileprivate static let vocabularyPatience = Duration.seconds(2)
}
