import ApusJournal
import ApusMembership
import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Determines which members can hold replicas of this node's ledgers, and whether a ledger has enough replicas.
///
/// - A ledger with fewer than `minCopies` replicas accepts no tasks.
/// - A newly started node waits until its ledger has as many replicas as its peers can provide. During this wait, the
///   node reports that it is not ready, and delays its responses to submissions. The node waits only at startup.
///   Otherwise, the loss of one node would make all remaining nodes unready.
final class ReplicaPlacement {
    /// The members that can hold replicas. The `alive` and `suspect` lists are cached, and become outdated when the
    /// cluster view number (`view`) or the gossip membership version (`version`) changes.
    struct Candidates {
        fileprivate var view: UInt64
        fileprivate var version: UInt64
        var alive: [StoreHolder]
        var suspect: [StoreHolder]
    }

    private let node: NodeContext
    private var cached: Candidates?
    /// The installed view's `successions`.
    private(set) var successors: [LedgerID: StoreHolder] = [:]  // Bound: at most one entry per ledger of the view.
    /// The deadline until which a newly started node delays submission responses while its ledger is still getting its
    /// first secondaries. Nil once this wait is over.
    private var startupDeadline: Instant?

    init(_ node: NodeContext) { self.node = node }

    func start() { startupDeadline = node.now + Limits.startupReplicationWindow }

    /// Whether this node has just started, and has yet to get a fully replicated home ledger.
    var isStarting: Bool { startupDeadline.map { node.now < $0 } ?? false }

    func install(_ view: View) { successors = view.successions }

    // MARK: Candidates

    /// Returns the members that can hold a replica, split into those that gossip reports as alive and as suspect.
    func replicaCandidates(in view: View) -> Candidates {
        let (members, version) = node.membership.onLoop { ($0.members, $0.version) }
        if let cached, cached.view == view.number, cached.version == version { return cached }
        func candidateHolders(inState state: MemberState) -> [StoreHolder] {
            view.members.filter { member in
                !member.isImpaired
                    && members.contains { $0.id == member.id && $0.state == state && !$0.load.isDraining }
            }.map(\.replica)
        }
        let found = Candidates(
            view: view.number, version: version, alive: candidateHolders(inState: .alive),
            suspect: candidateHolders(inState: .suspect))
        cached = found
        return found
    }

    func invalidateCachedCandidates() { cached = nil }

    /// Uses a replica's response, or its absence, to find slow replicas and links that drop packets.
    func recordResponse(
        _ result: Result<ReplicaReply, PeerError>, of ledger: LedgerID, from name: NodeName, sentAt: Instant,
        on queue: isolated OwnedQueue
    ) {
        if case .failure(.timedOut) = result { queue.linkProber.suspectLink(to: name) }
        // Dropped: the error, which `ReplicationSender` logs.
        guard case .success(.held) = result else { return }
        // A request can wait for two syncs, so a replica whose disk is as fast as this node's must not count as slow.
        // The latest sync counts too, because the average lags when shared storage slows down.
        let now = node.now
        guard
            now - sentAt <= Limits.slowResponseThreshold
                || now - sentAt > node.ledgerWriter.onLoop({ max($0.status.averageSyncTime, $0.status.lastSyncTime) })
                    * 3
        else { return }
        queue.owner.recordResponseTime(ofReplica: name, of: ledger, sentAt: sentAt, at: now)
    }

    // MARK: Minimum replicas

    func hasMinimumReplicas(_ ledger: LedgerID?, on queue: isolated OwnedQueue) -> Bool {
        node.configuration.minCopies <= 1
            || ledger.map { queue.owner.replicaNodes(of: $0).count >= node.configuration.minCopies } ?? true
    }

    func awaitsFirstReplicas(on queue: isolated OwnedQueue) -> Bool {
        guard let deadline = startupDeadline, node.now < deadline, let view = queue.view, queue.owner.home != nil else {
            return false
        }
        // Count peers from gossip, because gossip knows a new peer before a view lists it.
        let available = node.membership.onLoop { $0.members }.count {
            $0.state == .alive && !$0.load.isDraining && view.member($0.id)?.isImpaired != true
        }
        return queue.owner.homeLedgerReplicaNodes().count < min(Int(view.settings.copies), available)
    }

    func endStartupIfReplicated(on queue: isolated OwnedQueue) {
        guard let deadline = startupDeadline, let view = queue.view else { return }
        if deadline <= node.now || queue.owner.homeLedgerReplicaNodes().count >= Int(view.settings.copies) {
            startupDeadline = nil
        }
    }

    /// Calls `completion` once a submission is committed and replicated. The argument is false if the commit failed or
    /// the tasks have fewer than `minCopies` replicas.
    func whenReplicated(
        requestNumber: UInt64, in ledger: LedgerID?, on queue: isolated OwnedQueue,
        completion done: @escaping (Bool) -> Void
    ) {
        guard startupDeadline != nil || node.configuration.minCopies > 1 else {
            return queue.whenCommitted(requestNumber: requestNumber, done)
        }
        queue.whenCommitted(requestNumber: requestNumber) { [self] isCommitted in
            guard isCommitted else { return done(false) }
            respondWhenReplicated(
                HeldResponse(ledger: ledger, deadline: node.now + Limits.startupResponseDelay, done: done), on: queue)
        }
    }

    /// A response to a submission that a newly started node delays until its ledger has its first secondaries.
    private struct HeldResponse {
        let ledger: LedgerID?
        let deadline: Instant
        let done: (Bool) -> Void
    }

    private func respondWhenReplicated(_ heldResponse: HeldResponse, on queue: isolated OwnedQueue) {
        guard heldResponse.ledger == queue.owner.home, awaitsFirstReplicas(on: queue), node.now < heldResponse.deadline,
            !queue.isStopped
        else {
            return heldResponse.done(hasMinimumReplicas(heldResponse.ledger, on: queue))
        }
        _ = node.scheduler.schedule(after: Limits.ownerRetryDelay) { [self] in
            respondWhenReplicated(heldResponse, on: queue)
        }
    }

}

extension Limits {
    /// How long after its start a node waits for the first replicas of its ledger.
    static let startupReplicationWindow = Duration.seconds(30)
    /// The longest time that a submission response waits for replicas just after the node starts. This is shorter than
    /// the timeout of a node that forwards the submission.
    static let startupResponseDelay = Duration.milliseconds(1500)
}
