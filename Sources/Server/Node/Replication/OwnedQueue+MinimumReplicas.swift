import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Controls readiness and submission responses while a ledger has too few replicas.
///
/// - A ledger with fewer than `minCopies` replicas accepts no tasks.
/// - After a start, the node is not ready and holds its responses until its ledger has the replicas that its peers can
///   provide. This does not apply later, because the loss of one node would otherwise make the remaining nodes unready.
extension OwnedQueue {
    func hasMinimumReplicas(_ ledger: LedgerID?) -> Bool {
        node.configuration.minCopies <= 1
            || ledger.map { owner.holders(of: $0).count >= node.configuration.minCopies } ?? true
    }

    /// See `HealthService.replicaShortage`.
    var replicaShortage: String? {
        guard hasMinimumReplicas(owner.home) else {
            return
                "\(node.name) can store tasks on only \(owner.holders().count) of the \(node.configuration.minCopies) nodes that "
                + "--min-replicas requires; start more nodes"
        }
        return awaitsFirstReplicas ? "\(node.name) has just started and is waiting for its replicas" : nil
    }

    var notAcceptingReason: String { notReadyReason ?? replicaShortage ?? "cluster membership is changing; try again" }

    /// Whether this node is draining and another live node can take its submissions.
    var isHandingOver: Bool {
        isDraining && view.map { !replicaCandidates(in: $0).alive.allSatisfy { $0.name == node.name } } == true
    }

    private var awaitsFirstReplicas: Bool {
        guard let deadline = startupDeadline, node.now < deadline, let view, owner.home != nil else { return false }
        // Gossip knows a peer before a view lists it.
        let available = node.components.membership.onLoop { $0.members }.count {
            $0.state == .alive && !$0.load.isDraining
        }
        return owner.holders().count < min(Int(view.settings.copies), available)
    }

    func endStartupIfReplicated() {
        guard let deadline = startupDeadline, let view else { return }
        if deadline <= node.now || owner.holders().count >= Int(view.settings.copies) { startupDeadline = nil }
    }

    /// Waits for the commit of a submission, like `whenCommitted`. `done` receives false if the tasks ended up with
    /// fewer than `minCopies` replicas.
    func whenReplicated(_ request: UInt64, in ledger: LedgerID?, _ done: @escaping (Bool) -> Void) {
        guard startupDeadline != nil || node.configuration.minCopies > 1 else { return whenCommitted(request, done) }
        whenCommitted(request) { [self] isCommitted in
            guard isCommitted else { return done(false) }
            respondWhenReplicated(
                HeldResponse(ledger: ledger, deadline: node.now + Limits.startupResponseDelay, done: done))
        }
    }

    /// A submission response that is held until the ledger has its first replicas.
    ///
    /// `@unchecked`: accessed only on the event loop.
    private struct HeldResponse: @unchecked Sendable {
        let ledger: LedgerID?
        let deadline: Instant
        let done: (Bool) -> Void
    }

    private func respondWhenReplicated(_ held: HeldResponse) {
        guard held.ledger == owner.home, awaitsFirstReplicas, node.now < held.deadline, !isStopped else {
            return held.done(hasMinimumReplicas(held.ledger))
        }
        _ = node.scheduler.schedule(after: Limits.ownerRetryDelay) { [self] in onLoop { $0.respondWhenReplicated(held) }
        }
    }

    // MARK: Lost ledgers

    func recordRecentLosses(_ view: View, after previous: View?) {
        recentLosses = recentLosses.filter { ledger, _ in view.losses.contains { $0.ledger == ledger } }
        for loss in view.losses where previous?.losses.contains(loss) != true {
            recentLosses[loss.ledger] = node.now + Limits.lostLedgerGrace
        }
    }

    /// Returns whether the task belongs to a ledger that was given up so recently that "not found" may be wrong.
    func mayBeRecovered(_ task: TaskID) -> Bool {
        recentLosses.contains { TaskID.tag(of: $0.key) == task.ledgerTag && node.now < $0.value }
    }
}

extension Limits {
    /// How long after its start a node waits for the first replicas of its ledger.
    static let startupReplicationWindow = Duration.seconds(30)
    /// The maximum delay of one response during the startup window. It is shorter than the timeout of a node that
    /// forwards a submission.
    static let startupResponseDelay = Duration.milliseconds(1500)
    /// How long a node with a replica of a lost ledger has to start offering its tasks.
    static let lostLedgerGrace = Duration.seconds(15)
}
