import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Performs a `LedgerMove` of a ledger that this node owns, for `Rebalancer` or for a member that takes the ledger over as
/// its home (`View.successions`).
///
/// 1. A new replica starts as a learner, and a view lists it. If the owner stays, another view removes the old replica.
/// 2. Otherwise the owner stops starting the ledger's tasks, and waits until it finds the whole log
///    committed. It steps down at that moment, so no request has an unknown outcome and no replica diverges.
/// 3. A view names the new owner and removes the old replica. Requests that arrive in the meantime are repeated by the
///    nodes that sent them. Running attempts keep their leases.
///
/// After a failed move, the ledger avoids that destination for a while, so that other moves get their turn.
final class LedgerMover {
    private enum Phase {
        case replicating(until: Instant)
        case quiescing(grantsDeliveredAt: Instant, until: Instant)
        case steppedDown(until: Instant)
    }

    private let node: NodeContext
    private var current: (move: LedgerMove, term: Term, phase: Phase)?
    private var failures: [LedgerID: AvoidedNodes] = [:]  // Bound: at most one entry per ledger of the view.
    private let alarm: Alarm<Instant>

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    var move: LedgerMove? { current?.move }

    /// Whether the installed view names this node as the primary of a ledger from which it has stepped down.
    var isAwaitingSuccessor: Bool { if case .steppedDown? = current?.phase { true } else { false } }

    /// Returns whether outcomes, checkpoints and keyed submissions for the ledger must be turned away, because a steady
    /// stream of them would keep its log from coming to rest. Their senders repeat them at the new owner.
    func isQuiescing(_ ledger: LedgerID) -> Bool {
        if case .quiescing? = current?.phase { current?.move.ledger == ledger } else { false }
    }

    func hasSteppedDown(from ledger: LedgerID) -> Bool { isAwaitingSuccessor && current?.move.ledger == ledger }

    func report(on queue: isolated OwnedQueue) -> PlacementReport {
        let others = (queue.view?.members ?? []).map(\.id.name).filter { $0 != node.name }
        let free = node.configuration.memoryBudget.map { $0.admissionBytes - StorageUsage(on: queue).memoryBytes }
        return PlacementReport(
            view: queue.view?.number ?? 0, disk: queue.disk.condition, freeMemoryBytes: UInt64(clamping: free ?? .max),
            isMoving: current != nil,
            ledgers: queue.owner.ownedLedgers.map { id in
                PlacementReport.Ledger(
                    id: id, backlog: queue.owner.unfinishedCount(of: id) ?? 0,
                    memoryBytes: UInt64(clamping: queue.owner.ledgerCopy(of: id)?.state.memoryCost ?? 0),
                    excluded: others.filter { !canMove(id, to: $0, on: queue) })
            })
    }

    private func canMove(_ ledger: LedgerID, to name: NodeName, on queue: isolated OwnedQueue) -> Bool {
        node.links.isUsable(name) && queue.view?.member(name)?.isInService == true
            && failures[ledger]?.contains(name, at: node.now) != true
            && !queue.owner.isAvoided(name, asReplicaOf: ledger, at: node.now)
    }

    func avoid(_ name: NodeName, for ledger: LedgerID) {
        failures[ledger, default: AvoidedNodes()].recordFailure(of: name, at: node.now)
    }

    func start(_ request: MoveRequest, on queue: isolated OwnedQueue) {
        let move = request.move
        guard current == nil, queue.view?.number == request.view, let term = queue.owner.term(of: move.ledger) else {
            return
        }
        let bytes = move.added == nil ? 0 : queue.owner.ledgerCopy(of: move.ledger)?.state.liveCost ?? 0
        let timeout = Limits.moveTimeout + .seconds(bytes / Limits.slowestMoveBytesPerSecond)
        current = (move, term, .replicating(until: node.now + timeout))
        node.logger.info(
            "rebalancing: moving a ledger",
            metadata: [
                "ledger": "\(move.ledger)", "owner": "\(move.owner)", "to": "\(move.added?.rawValue ?? "-")",
                "from": "\(move.removed?.rawValue ?? "-")",
            ])
        queue.maintenance.shortenIntervalIfBusy(on: queue)
    }

    /// Starts handing a ledger to the member that waits for it, unless another move is in progress.
    func startSuccessionIfDue(on queue: isolated OwnedQueue) {
        guard current == nil, !queue.owner.isPaused, let view = queue.view,
            let (ledger, successor) = queue.placement.successors.indexSorted(by: { $0.key < $1.key }).first(where: {
                queue.owner.term(of: $0.key) != nil
                    && ($0.value.name == node.name || canMove($0.key, to: $0.value.name, on: queue))
            })
        else { return }
        let move = Placement(view) { node.zone(of: $0.name) }.move(of: ledger, toOwner: successor.name)
        start(MoveRequest(view: view.number, move: move), on: queue)
    }

    /// Ends the move if `view` ends the ledger's term.
    func install(_ view: View) {
        failures = failures.filter { view.ledger($0.key) != nil }
        guard let (move, term, _) = current, view.ledger(move.ledger)?.term != term else { return }
        finish(move, hasSucceeded: isAwaitingSuccessor && view.ledger(move.ledger)?.primary.name == move.owner)
    }

    func advance(on queue: isolated OwnedQueue) {
        guard !queue.isStopped, let (move, term, phase) = current, let view = queue.view,
            let ledger = view.ledger(move.ledger)
        else { return }
        // A paused owner (one without a start permit) only delays the move, because the destination is not at fault.
        let isPossible =
            queue.owner.term(of: ledger.id) == term
            && destination(of: move).map { canMove(ledger.id, to: $0, on: queue) } ?? true
        switch phase {
        case .replicating(let deadline):
            guard isPossible, node.now < deadline else {
                if let added = move.added { queue.owner.cancelLearner(added, of: ledger.id) }
                return finish(move, hasSucceeded: false)
            }
            guard !queue.owner.isPaused, move.added.map(ledger.hasReplica) ?? true else { return }
            // Becoming the founder needs a new term, even for the current owner.
            guard
                move.owner != node.name || queue.placement.successors[ledger.id]?.name == node.name && move.added == nil
            else {
                return removeOldReplica(of: ledger, for: move, in: view, on: queue)
            }
            let roundTrip = longestRoundTrip(on: queue)
            let end = node.now + Limits.quiesceTimeout + roundTrip * Limits.roundTripsPerMovePhase
            if queue.owner.tryQuiesce(ledger.id, until: end) {
                current?.phase = .quiescing(
                    grantsDeliveredAt: node.now + Limits.grantDeliveryTime + roundTrip, until: end)
            }
        case .quiescing(let grantsDeliveredAt, let deadline):
            guard isPossible, ledger.hasReplica(on: move.owner), node.now < deadline else {
                return finish(move, hasSucceeded: false)
            }
            stepDownIfAtRest(from: ledger.id, notBefore: grantsDeliveredAt, on: queue)
        case .steppedDown(let deadline):
            // Only a new term makes the ledger available again, so ask for it back if the successor does not take over.
            let wanted = node.now < deadline ? move : LedgerMove(ledger: ledger.id, owner: node.name)
            queue.notifyVoters(.handover(LedgerHandover(move: wanted, term: term)))
        }
    }

    private func removeOldReplica(
        of ledger: LedgerAssignment, for move: LedgerMove, in view: View, on queue: isolated OwnedQueue
    ) {
        // A replica that is slow or failing is about to be removed anyway, and the ledger cannot spare two.
        let unusable = ledger.secondaries.first { !canMove(ledger.id, to: $0.name, on: queue) }
        guard ledger.replicas.count > Int(view.settings.copies),
            let old = unusable ?? ledger.secondaries.first(where: { $0.name == move.removed })
        else { return finish(move, hasSucceeded: true) }
        queue.notifyVoters(
            .unreachable(UnreachableSecondary(ledger: ledger.id, view: view.number, term: ledger.term, secondary: old)))
    }

    private func stepDownIfAtRest(from ledger: LedgerID, notBefore earliest: Instant, on queue: isolated OwnedQueue) {
        queue.commitDelayedEntries()
        guard node.now >= earliest, !queue.owner.isPaused, queue.effects.isEmpty,
            queue.payloads.pendingDeliveries[ledger] == nil,
            queue.owner.isAtRest(ledger, isLinked: { node.links.isLinked($0) })
        else {
            let delay = Duration.milliseconds(2)
            return alarm.set(for: node.now + delay, after: delay) { queue.mover.advance(on: queue) }
        }
        current?.phase = .steppedDown(
            until: node.now + Limits.successorTimeout + longestRoundTrip(on: queue) * Limits.roundTripsPerMovePhase)
        queue.stepDown(from: [ledger])
        advance(on: queue)
    }

    /// Returns the longest round-trip time to a current member. The times of former members are never updated.
    private func longestRoundTrip(on queue: isolated OwnedQueue) -> Duration {
        queue.view?.members.map { node.links.roundTripTimes.roundTripTime(to: $0.id.name) }.max() ?? .zero
    }

    private func destination(of move: LedgerMove) -> NodeName? { move.owner == node.name ? move.added : move.owner }

    private func finish(_ move: LedgerMove, hasSucceeded: Bool) {
        current = nil
        guard !hasSucceeded else { return node.meters.onLoop.moves += 1 }
        guard let destination = destination(of: move) else { return }
        avoid(destination, for: move.ledger)
        node.logger.notice(
            "rebalancing: a move did not finish, and may be retried later",
            metadata: ["ledger": "\(move.ledger)", "to": "\(destination)"])
    }
}

extension Limits {
    /// The time allowed for a move, in addition to the time for copying the ledger at the slowest expected rate.
    static let moveTimeout = Duration.seconds(15)
    static let slowestMoveBytesPerSecond = 1 << 20
    /// How long a ledger starts no tasks while its owner waits for the log to come to rest. Even with
    /// `roundTripsPerMovePhase` added, it is shorter than `ownerRetryTimeout` if a round trip takes under 250 ms.
    static let quiesceTimeout = Duration.seconds(1)
    /// The time for the last grants to reach their nodes before a new owner asks those nodes which attempts they hold.
    static let grantDeliveryTime = Duration.milliseconds(100)
    /// How long an owner that has stepped down waits for its successor.
    static let successorTimeout = Duration.seconds(1)
    /// The round trips that are added to `quiesceTimeout` and `successorTimeout`. Otherwise no move would finish on a slow
    /// network, and a restarted node would never get its ledger back.
    static let roundTripsPerMovePhase = 4
}
