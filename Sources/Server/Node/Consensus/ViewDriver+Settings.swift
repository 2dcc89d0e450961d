import ApusPrimitives
import ApusService
import ApusViews

/// A change of the settings that this node was asked for, until a view tells what became of it.
struct PendingChange {
    var operation: SettingsOperation
    /// It is asked for in the name of this view.
    var view: UInt64
    var deadline: Instant
    var completion: @Sendable (SettingsOutcome) -> Void
}

/// Somebody who waits until this node has installed a view.
struct ViewWaiter {
    var number: UInt64
    var deadline: Instant
    var completion: @Sendable () -> Void
}

/// Changing the settings of the cluster: the node that is asked tells the voters, as primaries tell them of their ledgers,
/// until it has installed a view that tells of the change. That the others have, too, `NodeService.change` waits for.
extension ViewDriver {
    /// `completion` is called once, on the loop.
    func changeSettings(_ operation: SettingsOperation, _ completion: @escaping @Sendable (SettingsOutcome) -> Void) {
        guard let view, isConfirmed, !isStopped else {
            return completion(
                .unavailable("\(node.name) cannot change settings until it is part of a cluster with quorum"))
        }
        do throws(SettingsRejection) {
            // One that changes nothing needs a view as well: an earlier one, whose outcome nobody knows, is void by it.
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

    /// Repeated, since a message may be lost, and a voter that has not installed this node's view yet forgets it then.
    private func proposeChange(_ id: UInt64) {
        guard let change = pendingChanges[id], let view else { return }
        guard node.now < change.deadline else {
            pendingChanges[id] = nil
            return change.completion(
                .unconfirmed(
                    canDecide
                        ? "the cluster did not confirm the change in time" : "the cluster has no quorum"))
        }
        node.notifyVoters(of: view, .change(SettingsChange(id: id, view: change.view, operation: change.operation)))
        _ = node.scheduler.schedule(after: Limits.changeInterval) { [self] in proposeChange(id) }
    }

    /// A change that the new view does not tell of is asked for again in its name.
    func resolvePendingChanges(with view: View) {
        for id in pendingChanges.keys.sorted() {
            guard var change = pendingChanges[id] else { continue }
            if let applied = view.settings.applied.first(where: { $0.id == id }) {
                pendingChanges[id] = nil
                change.completion(applied.rejection.map { .rejected($0) } ?? .applied(view.settings))
            } else if view.number > change.view &+ 1, view.settings.applied.count == Limits.appliedChanges {
                // It may have been made by a view that this node has missed, and be told of no more.
                pendingChanges[id] = nil
                change.completion(
                    .unconfirmed(
                        "\(node.name) missed the cluster update that would confirm the change; check the current settings"
                    ))
            } else {
                change.view = view.number
                pendingChanges[id] = change
                node.notifyVoters(
                    of: view, .change(SettingsChange(id: id, view: view.number, operation: change.operation)))
            }
        }
    }

    // MARK: When it holds everywhere

    /// At once if a view of that number is installed. What is not installed soon is not answered: who waits for it asks again.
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

    /// Who was a member until lately may still act by an earlier view, for as long as its permit lasts.
    func recordDepartures(in view: View, after previous: View?) {
        let now = node.now
        if previous.map({ view.number > $0.number + 1 }) ?? true { lastViewGapAt = now }
        former = former.filter { now - $0.value < Limits.fencingDelay && view.member($0.key) == nil }
        for member in previous?.members ?? [] where view.member(member.id.name) == nil {
            former[member.id.name] = now
        }
    }

    /// - Returns: whether all are `informed` who may go by a view before this one, and whether a majority of the voters is.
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
    /// Changes of settings that one node waits for.
    static let pendingChanges = 64
    /// How long a client waits for one.
    static let settingsChangeTimeout = Duration.seconds(8)
    /// How often the voters are told of it.
    static let changeInterval = Duration.milliseconds(250)
    /// Requests that wait for a view.
    static let awaitedViews = 256
}
