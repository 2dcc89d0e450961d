import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Resolves dependencies between tasks that have different owners. See `TaskOwner+Dependencies`.
extension OwnedQueue {
    /// Requests the state of the remote parents that this node's tasks wait for.
    func queryParents() {
        let parents = owner.takeParentsToPoll(at: node.now, timestamp: node.timestamp)
        guard !parents.isEmpty else { return }
        let resolver = DependencyResolver(node: node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let found = await resolver.lookUpParents(parents)
            node.scheduler.execute { self.onLoop { $0.handleParentLookups(found) } }
        }
    }

    /// Finds the tasks that now represent the signals of retried tasks.
    func resolveSignals() {
        guard owner.hasSignalLookups, case let lookups = owner.takeSignalLookups(at: node.now), !lookups.isEmpty else {
            return
        }
        let resolver = DependencyResolver(node: node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let tasks = await resolver.submitSignalTasks(lookups.flatMap(\.signals)).map { outcome -> TaskID? in
                if case .accepted(let task) = outcome { task.id } else { nil }
            }
            if tasks.contains(nil) { await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval) }
            node.scheduler.execute {
                self.onLoop {
                    $0.owner.finishSignalLookups(lookups, tasks: tasks)
                    $0.scheduleTurn()
                }
            }
        }
    }

    private func handleParentLookups(_ found: [(parent: TaskID, lookup: ParentLookup)]) {
        for (parent, look) in found {
            switch look {
            case .finished(let outcome): owner.handleParentOutcome(parent, outcome, timestamp: node.timestamp)
            case .unfinished: owner.handleParentFound(parent)
            case .unknown: owner.handleParentNotFound(parent, at: node.now, timestamp: node.timestamp)
            // The parent is queried again later.
            case .unavailable: break
            }
        }
        scheduleTurn()
    }

    /// Returns the state of owned tasks that other tasks depend on.
    ///
    /// - Parameter caller: The requesting node. If it is a peer, it is notified when the unfinished tasks finish.
    func lookUpParents(_ parents: [TaskID], for caller: NodeName) -> [ParentReply] {
        var bytes = 0
        return parents.map { id in
            guard let record = owner.task(id) else { return .unknown }
            guard isAuthoritative, owner.isVisible(record), var outcome = record.outcome else {
                owner.markSignalAwaited(id)
                if caller != node.name, let ledger = owner.ledger(of: id) { watchers.add(caller, of: id, in: ledger) }
                return .unfinished
            }
            bytes += outcome.result?.count ?? 0
            // Omit the result to keep the response small. The caller can fetch it separately.
            if bytes > Bound.parentUpdates.bytes { outcome.result = nil }
            return .ended(outcome)
        }
    }

    /// Sends the committed outcomes of tasks to the nodes that watch them.
    func notifyWatchers(of ended: [TaskRecord]) {
        var updates: [NodeName: [ParentUpdate]] = [:]
        for record in ended {
            let names = watchers.takeWatchers(of: record.id)
            guard let outcome = record.outcome else { continue }
            for name in names { updates[name, default: []].append(ParentUpdate(parent: record.id, outcome: outcome)) }
        }
        for name in updates.keys.sorted() {
            guard let peer = node.links.peers[name], let all = updates[name] else { continue }
            node.rpc.notify(.parentsFinished, all, to: peer, within: .parentUpdates, \.outcome.cost)
        }
    }

    /// Applies the parent outcomes that another owner sent.
    func handleParentUpdates(_ updates: [ParentUpdate]) {
        for item in updates { owner.handleParentOutcome(item.parent, item.outcome, timestamp: node.timestamp) }
        scheduleTurn()
    }
}

extension Bound {
    /// The size limit for one message of parent outcomes.
    static let parentUpdates = Bound(count: Limits.parentsPerPoll, bytes: 2 << 20)
}
