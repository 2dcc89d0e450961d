import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Runs the periodic work of `OwnedQueue`, at a longer interval while the node is idle.
final class QueueMaintenance {
    private let node: NodeContext
    private var timer: (any ScheduledAction)?
    /// Whether the timer uses the longer interval because the node was idle when the timer was set.
    private var isSlow = false
    private var stableClock = StableWallClock()
    /// The load that was last passed to gossip. Nil forces the next load to be published.
    private var publishedLoad: LoadDigest?

    init(_ node: NodeContext) { self.node = node }

    /// The wall-clock time that is used to decide when data has expired. Recent forward jumps of the system clock are
    /// ignored, so that they do not delete data early.
    var wallClock: Timestamp { stableClock.stabilizedTimestamp(node.timestamp, boottime: node.scheduler.boottime) }

    func stop() { timer?.cancel() }

    /// Runs the periodic work: maintains replicas, checks that other nodes still hold their leases, expires requests
    /// and data, and publishes the load to gossip.
    func run(on queue: isolated OwnedQueue) {
        guard !queue.isStopped else { return }
        queue.owner.isRegistryFailing = node.registryActor.onLoop { $0.isConnected == false }
        queue.impairment.check(on: queue)
        queue.mover.startSuccessionIfDue(on: queue)
        queue.mover.advance(on: queue)
        queue.pinnedShards.check(on: queue)
        queue.rollbackPeriod.raiseLevelIfOver()
        queue.fullReplicas.check(on: queue)
        queue.rebalancer.startRoundIfDue(on: queue)
        if let view = queue.view {
            let isLinked: (NodeName) -> Bool = { self.node.links.isUsable($0) }
            let replicas = queue.placement.replicaCandidates(in: view)
            var incoming: [LedgerID: StoreHolder] = [:]
            if let move = queue.mover.move, let added = move.added {
                incoming[move.ledger] = view.member(added)?.replica
            }
            queue.owner.performMaintenance(
                replicaCandidates: replicas.alive, suspectedMembers: replicas.suspect,
                incomingReplicas: incoming,
                // A draining or stalled node hands its ledgers over to secondaries, so it needs one even if the
                // configured replica count is 1.
                targetCopyCount: max(Int(view.settings.copies), queue.isDraining || queue.disk.isStalled ? 2 : 1),
                at: node.now,
                isLinked: isLinked,
                roundTripAllowance: { self.node.links.roundTripTimes.requestLatencyAllowance(to: $0) },
                rank: { id, candidates in
                    Placement(view) { self.node.zone(of: $0.name) }.rank(candidates, forReplicaOf: id)
                },
                into: &queue.effects)
            queue.convertDeposedLedgersToReplicas()
            queue.reportUnreadableLedgers(in: view)
            for (holder, attempts) in queue.owner.unverifiedLeasesByHolder() {
                queue.thieves.verifyLeases(attempts, of: holder, on: queue)
            }
        }
        queue.health.logWarningChanges(on: queue)
        queue.commits.failExpiredRequests(at: node.now)
        queue.placement.endStartupIfReplicated(on: queue)
        let wallClock = wallClock
        queue.owner.evictExcessDeadLetters(wallClock: wallClock)
        queue.owner.sampleTaskFinishRate(at: node.now)
        queue.owner.evictExpiredOutcomes(wallClock: wallClock)
        let canReachAllOwners =
            queue.isAuthoritative
            && queue.view?.ledgers.allSatisfy { $0.primary.name == node.name || node.links.isLinked($0.primary.name) }
                == true
        queue.owner.expireAbandonedSignals(
            areAllOwnersReachable: canReachAllOwners, at: node.now, timestamp: node.timestamp)
        publishLoadToGossip(from: queue)
        queue.scheduleTurn()
        scheduleNextRun(on: queue)
    }

    /// Switches to the short maintenance interval if the node is no longer idle.
    func shortenIntervalIfBusy(on queue: isolated OwnedQueue) {
        if isSlow, !isIdle(queue) { scheduleNextRun(on: queue) }
    }

    private func scheduleNextRun(on queue: isolated OwnedQueue) {
        timer?.cancel()
        isSlow = isIdle(queue)
        timer = node.scheduler.schedule(
            after: isSlow ? Limits.idleMaintenanceInterval : Limits.maintenanceInterval
        ) { [self] in
            run(on: queue)
        }
    }

    /// Returns whether no work is in progress on this node, so that maintenance can use the long interval. New work is
    /// not delayed by that: it schedules a pass of `OwnedQueue`, which restores the short interval.
    private func isIdle(_ queue: isolated OwnedQueue) -> Bool {
        queue.commits.isEmpty && queue.effects.isEmpty && !queue.isDraining && queue.mover.move == nil
            && queue.placement.successors.isEmpty
            && queue.owner.isIdle { node.links.isLinked($0) }
            && !node.slots.onLoop { $0.isBusy }
            && !queue.owner.hasExpiredOutcomes(by: node.timestamp + Limits.idleMaintenanceInterval)
    }

    func publishLoadToGossip(from queue: isolated OwnedQueue) {
        let load = queue.currentLoadDigest()
        guard load != publishedLoad else { return }
        publishedLoad = load
        node.membership.onLoop { $0.handle(.loadChanged(load)) }
    }

    /// Makes the next call to `publishLoadToGossip` publish the load even if the load is unchanged.
    func invalidatePublishedLoad() { publishedLoad = nil }
}

extension Limits {
    /// The interval at which a busy node maintains its replicas, verifies leases and publishes its load.
    static let maintenanceInterval = Duration.milliseconds(100)
    /// The maintenance interval while the node is idle.
    static let idleMaintenanceInterval = Duration.milliseconds(500)
}
