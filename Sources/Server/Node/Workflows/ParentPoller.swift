import ApusEventLoop
import ApusPrimitives
import ApusRegistry
import ApusTaskLedger
import ApusWire

/// Tracks dependencies between tasks that have different owners. A parent is a task that another task depends on.
///
/// This class polls other owners for the outcomes of the parents of this node's tasks. It also notifies other nodes
/// when a task of this node that they wait for finishes. See `TaskOwner+Dependencies`.
final class ParentPoller {
    private let node: NodeContext
    /// The nodes whose tasks depend on tasks of this node.
    private var watchers = ParentWatchers()

    init(_ node: NodeContext) { self.node = node }

    /// Returns whether another node waits for this task to finish.
    func isWatched(_ id: TaskID) -> Bool { watchers.isWatched(id) }

    /// Removes the watchers of all ledgers except `ledgers`, and deallocates the removed entries off the event loop.
    func removeWatchers(exceptOfLedgers ledgers: [LedgerID]) {
        if let removed = watchers.takeWatchers(exceptOfLedgers: ledgers) {
            node.platform.discard(DeferredRelease(removed))
        }
    }

    /// Requests the state of the remote parents that this node's tasks wait for.
    func pollRemoteParentTasks(on queue: isolated OwnedQueue) {
        let parents = queue.owner.takeParentsToPoll(at: node.now, timestamp: node.timestamp)
        guard !parents.isEmpty else { return }
        let resolver = node.dependencyResolver
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            let found = await resolver.lookUpParents(parents)
            node.scheduler.execute { queue.onLoop { $0.parents.applyParentLookups(found, on: $0) } }
            // The poll after a view change can precede the parent's new owner, which would then not notify this node.
            let unavailable = found.filter { if case .unavailable = $0.lookup { true } else { false } }.map(\.parent)
            guard !unavailable.isEmpty else { return }
            await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval)
            let retried = await resolver.lookUpParents(unavailable)
            node.scheduler.execute { queue.onLoop { $0.parents.applyParentLookups(retried, on: $0) } }
        }
    }

    /// Asks the other nodes, and then the registry, to keep the results that this node's tasks still have to fetch.
    func keepResultsOfParentTasks(on queue: isolated OwnedQueue) {
        guard queue.owner.hasResultsToKeep(at: node.now),
            case let parents = queue.owner.takeResultsToKeep(at: node.now, timestamp: queue.maintenance.wallClock),
            !parents.isEmpty
        else { return }
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            let lacking = await node.rpc.callPeers(.keepResults, parents, within: Limits.statusTimeout)
                .responses.values.map(Set.init)
            let evicted = parents.filter { id in lacking.allSatisfy { $0.contains(id) } }
            node.scheduler.execute {
                for id in evicted where node.registry.storesResults && node.registry.isConnected {
                    node.registry.keepResult(id, forAtLeast: Limits.keptResultPeriod) {
                        _ = node.valueOrLogError($0, at: .request, effect: "a dependency's result may expire early")
                    }
                }
            }
        }
    }

    /// Resolves the signals that retried tasks wait for. Each signal is represented by a task, so this function looks
    /// up the signal's current task, and creates one if there is none.
    func lookUpSignalsOfRetriedTasks(on queue: isolated OwnedQueue) {
        guard queue.owner.hasSignalLookups, case let lookups = queue.owner.takeSignalLookups(at: node.now),
            !lookups.isEmpty
        else {
            return
        }
        let resolver = node.dependencyResolver
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            let tasks = await resolver.submitSignalTasks(lookups.flatMap(\.signals)).map { outcome -> TaskID? in
                if case .accepted(let task) = outcome { task.id } else { nil }
            }
            if tasks.contains(nil) { await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval) }
            node.scheduler.execute {
                queue.onLoop {
                    $0.owner.finishSignalLookups(lookups, resolvedTasks: tasks)
                    $0.scheduleTurn()
                }
            }
        }
    }

    private func applyParentLookups(_ found: [(parent: TaskID, lookup: ParentLookup)], on queue: isolated OwnedQueue) {
        for (parent, lookup) in found {
            switch lookup {
            case .finished(let outcome):
                queue.owner.recordOutcomeInChildren(ofParent: parent, outcome: outcome, timestamp: node.timestamp)
            case .unfinished: queue.owner.resetNotFoundCount(ofParent: parent)
            case .unknown: queue.owner.handleParentNotFound(parent, at: node.now, timestamp: node.timestamp)
            // The parent is queried again later.
            case .unavailable: break
            }
        }
        queue.scheduleTurn()
    }

    /// Returns the state of owned tasks that other tasks depend on.
    ///
    /// - Parameter caller: The requesting node. If it is a peer, it is notified when the unfinished tasks finish.
    func lookUpParents(_ parents: [TaskID], for caller: NodeName, on queue: isolated OwnedQueue) -> [ParentReply] {
        var bytes = 0
        return parents.map { id in
            guard let record = queue.owner.clientTask(id) else { return .unknown }
            guard queue.isAuthoritative, queue.owner.isVisible(record), var outcome = record.outcome else {
                queue.owner.markSignalAwaited(id)
                if queue.owner.moveAheadOfWaitingTask(parent: record) { queue.scheduleTurn() }
                if caller != node.name, let ledger = queue.owner.ledger(containing: id) {
                    watchers.add(caller, of: id, in: ledger)
                }
                return .unfinished
            }
            bytes += outcome.result?.count ?? 0
            // Omit the result to keep the response small. The caller can fetch it separately.
            if bytes > Bound.parentUpdates.bytes { outcome.result = nil }
            return .ended(outcome)
        }
    }

    /// Sends the committed outcomes of tasks to the nodes that watch them.
    func notifyWatchers(of finishedTasks: [TaskRecord]) {
        var updates: [NodeName: [ParentUpdate]] = [:]
        for record in finishedTasks {
            let names = watchers.takeWatchers(of: record.id)
            guard let outcome = record.outcome else { continue }
            for name in names { updates[name, default: []].append(ParentUpdate(parent: record.id, outcome: outcome)) }
        }
        for name in updates.keys.indexSorted() {
            guard let peer = node.links.peers[name], let all = updates[name] else { continue }
            node.rpc.notifyInBatches(
                .parentsFinished, all, to: peer, batchLimit: .parentUpdates, byteCount: \.outcome.cost)
        }
    }

    /// Applies the parent outcomes that another owner sent.
    func applyParentOutcomes(_ updates: [ParentUpdate], on queue: isolated OwnedQueue) {
        for item in updates {
            queue.owner.recordOutcomeInChildren(ofParent: item.parent, outcome: item.outcome, timestamp: node.timestamp)
        }
        queue.scheduleTurn()
    }
}

extension Bound {
    /// The size limit for one message of parent outcomes.
    static let parentUpdates = Bound(count: Limits.parentsPerPoll, bytes: 2 << 20)
}
