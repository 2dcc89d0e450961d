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

/// A caller that waits until this node has installed a given view.
struct ViewWaiter {
    var number: UInt64
    var deadline: Instant
    var completion: @Sendable () -> Void
}

/// Changes the cluster settings. The node that receives a change sends it to the voters as evidence, and repeats it
/// until it installs a view that records the change. `NodeSettingsService.changeSettings` then waits for the other
/// nodes to install that view.
extension ViewDriver {
    /// Proposes a settings change. `completion` is called once, on the event loop.
    func changeSettings(_ operation: SettingsOperation, _ completion: @escaping @Sendable (SettingsOutcome) -> Void) {
        guard let view, isConfirmed, !isStopped else {
            return completion(
                .unavailable("\(node.name) cannot change settings until it is part of a cluster with quorum"))
        }
        do throws(SettingsRejection) {
            // Even a no-op needs a new view, because that view invalidates any earlier change whose outcome is unknown.
            _ = try view.settings.applying(operation, in: view.number &+ 1)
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
        proposeChange(id)
    }

    /// Sends the change to the voters repeatedly until its deadline. A message may be lost, and a voter that is behind
    /// discards the change when it installs this node's view.
    private func proposeChange(_ id: UInt64) {
        guard let change = pendingChanges[id], let view else { return }
        guard node.now < change.deadline else {
            pendingChanges[id] = nil
            return change.completion(
                .unconfirmed(
                    canDecide
                        ? "the cluster did not confirm the change in time" : "the cluster has no quorum"))
        }
        node.rpc.notifyVoters(of: view, .change(SettingsChange(id: id, view: change.view, operation: change.operation)))
        _ = node.scheduler.schedule(after: Limits.changeInterval) { [self] in proposeChange(id) }
    }

    /// Completes the pending changes that the new view records, and proposes the others again against that view.
    func resolvePendingChanges(with view: View) {
        for id in pendingChanges.keys.sorted() {
            guard var change = pendingChanges[id] else { continue }
            if let applied = view.settings.applied.first(where: { $0.id == id }) {
                pendingChanges[id] = nil
                change.completion(applied.rejection.map { .rejected($0) } ?? .applied(view.settings))
            } else if view.number > change.view &+ 1, view.settings.applied.count == Limits.appliedChanges {
                // A view that this node missed may have applied the change, and its record may have been evicted since.
                pendingChanges[id] = nil
                change.completion(
                    .unconfirmed(
                        "\(node.name) missed the cluster update that would confirm the change; check the current settings"
                    ))
            } else {
                change.view = view.number
                pendingChanges[id] = change
                node.rpc.notifyVoters(
                    of: view, .change(SettingsChange(id: id, view: view.number, operation: change.operation)))
            }
        }
    }

    // MARK: Propagation

    /// Calls `completion` once a view with at least this number is installed. A waiter that is not satisfied soon is
    /// dropped without a call, so the caller must retry.
    func whenInstalled(_ number: UInt64, _ completion: @escaping @Sendable () -> Void) {
        if let view, view.number >= number { return completion() }
        guard viewWaiters.count < Limits.awaitedViews else { return }
        viewWaiters.append(
            ViewWaiter(number: number, deadline: node.now + Limits.changeInterval, completion: completion))
    }

    func notifyViewWaiters(_ view: View) {
        let due = viewWaiters.filter { $0.number <= view.number }
        viewWaiters.removeAll { $0.number <= view.number || $0.deadline < node.now }
        for waiter in due { waiter.completion() }
    }

    /// Records the members that the view removed, because they may act on an earlier view until their permits expire.
    func recordDepartures(in view: View, after previous: View?) {
        let now = node.now
        if previous.map({ view.number > $0.number + 1 }) ?? true { lastViewGapAt = now }
        former = former.filter { now - $0.value < Limits.fencingDelay && view.member($0.key) == nil }
        for member in previous?.members ?? [] where view.member(member.id.name) == nil {
            former[member.id.name] = now
        }
    }

    /// Returns whether `informed` includes every node that may still act on an earlier view, and whether it includes a
    /// majority of the voters.
    func propagation(of view: View, _ informed: Set<NodeName>) -> (isEverybodyInformed: Bool, isMajorityInformed: Bool)
    {
        let all = Set(view.members.map(\.id.name)).union(former.keys)
        let voters = view.voters.count { informed.contains($0.name) }
        let isAnybodyUnknown = node.now - lastViewGapAt < Limits.fencingDelay
        return (all.isSubset(of: informed) && !isAnybodyUnknown, voters >= view.majority)
    }

    func failPendingChanges() {
        for id in pendingChanges.keys.sorted() {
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
    /// The maximum number of requests that wait for a view.
    static let awaitedViews = 256
}
