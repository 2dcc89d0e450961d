import ApusPrimitives
import ApusService
import ApusViews

/// A settings change that this node has proposed and that no view has confirmed or rejected yet.
struct PendingChange {
    var operation: SettingsOperation
    /// The number of the view against which the change is proposed.
    var view: UInt64
    var deadline: Instant
    var completion: @Sendable (SettingsOutcome) -> Void
}

/// Changes the cluster settings. The node that receives a change sends it to the voters repeatedly, until that node
/// installs a view that records the change. `NodeSettingsService.changeSettings` then waits for the other nodes to
/// install that view.
extension ViewDriver {
    /// Proposes a settings change. `completion` is called once, on the event loop.
    func changeSettings(_ operation: SettingsOperation, _ completion: @escaping @Sendable (SettingsOutcome) -> Void) {
        guard let view, isConfirmed, !isStopped else {
            return completion(
                .unavailable("\(node.name) cannot change settings until it is part of a cluster with quorum"))
        }
        do throws(SettingsRejection) {
            // Apply the change only to validate it, and discard the result. The change is proposed below even if it
            // alters nothing. Doing so creates a new view, which keeps an earlier, unconfirmed change from taking
            // effect later.
            _ = try view.settings.applying(operation, forViewNumber: view.number &+ 1)
        } catch {
            return completion(.rejected(error))
        }
        guard pendingChanges.count < Limits.pendingChanges else {
            return completion(.unavailable("\(pendingChanges.count) settings changes are already pending; try again"))
        }
        let id = random.next()
        let deadline = node.now + Limits.settingsChangeTimeout
        pendingChanges[id] = PendingChange(
            operation: operation, view: view.number, deadline: deadline, completion: completion)
        proposeSettingsChange(withID: id)
    }

    /// Sends a pending settings change to the voters repeatedly until its deadline. One message is not enough: it may
    /// be lost, and a voter with an older view discards the change when it catches up.
    private func proposeSettingsChange(withID id: UInt64) {
        guard let change = pendingChanges[id], let view else { return }
        guard node.now < change.deadline else {
            pendingChanges[id] = nil
            return change.completion(
                .unconfirmed(
                    canDecide
                        ? "the cluster did not confirm the change in time" : "the cluster has no quorum"))
        }
        node.rpc.notifyVoters(
            of: view, about: .change(SettingsChange(id: id, view: change.view, operation: change.operation)))
        _ = node.scheduler.schedule(after: Limits.changeInterval) { [self] in proposeSettingsChange(withID: id) }
    }

    /// Completes the pending settings changes that `view` records as applied or rejected. Proposes the remaining
    /// changes again, based on `view`.
    func resolvePendingSettingsChanges(with view: View) {
        for id in pendingChanges.keys.indexSorted() {
            guard var change = pendingChanges[id] else { continue }
            if let applied = view.settings.applied.first(where: { $0.id == id }) {
                pendingChanges[id] = nil
                change.completion(applied.rejection.map { .rejected($0) } ?? .applied(view.settings))
            } else if view.number > change.view &+ 1, view.settings.applied.count == Limits.appliedChanges {
                // Report the change as unconfirmed. This node skipped a view, and that view may have applied the
                // change. The list of recently applied changes is full, so the change may have been evicted from that
                // list since.
                pendingChanges[id] = nil
                change.completion(
                    .unconfirmed(
                        "\(node.name) missed the cluster update that would confirm the change; check the current settings"
                    ))
            } else {
                change.view = view.number
                pendingChanges[id] = change
                node.rpc.notifyVoters(
                    of: view, about: .change(SettingsChange(id: id, view: view.number, operation: change.operation)))
            }
        }
    }

    func failPendingSettingsChanges() {
        for id in pendingChanges.keys.indexSorted() {
            pendingChanges.removeValue(forKey: id)?.completion(.unconfirmed("\(node.name) is shutting down"))
        }
    }
}

extension Limits {
    /// The maximum number of pending settings changes on one node.
    static let pendingChanges = 64
    /// How long a client waits for a settings change.
    static let settingsChangeTimeout = Duration.seconds(8)
    /// The interval at which a pending settings change is resent to the voters.
    static let changeInterval = Duration.milliseconds(250)
}
