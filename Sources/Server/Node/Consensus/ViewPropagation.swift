import ApusPrimitives
import ApusViews

/// Tracks which nodes may still act on an earlier view, and serves requests that wait until this node has a given view.
/// A settings change uses both to determine when it is in effect everywhere.
final class ViewPropagation {
    /// A caller that waits until this node has installed a given view.
    private struct Waiter {
        var number: UInt64
        var deadline: Instant
        var completion: () -> Void
    }

    private let node: NodeContext
    private var waiters: [Waiter] = []
    /// The disks of recently removed members, with the time at which this node saw the removal.
    /// Bound: at most one entry per member removed in the last few seconds.
    private var former: [StoreHolder: Instant] = [:]
    /// The time at which this process started, or at which it last skipped a view number. The views that this process
    /// missed may have listed members that it does not know. Nil if it has seen every view of the cluster.
    private var lastViewGapAt: Instant?

    init(_ node: NodeContext) {
        self.node = node
        lastViewGapAt = node.now
    }

    /// Calls `completion` once a view with at least this number is installed. If the view does not arrive soon,
    /// `completion` may never be called, so the caller must retry.
    func whenViewInstalled(number: UInt64, _ completion: @escaping () -> Void) {
        if let view = node.views.onLoop({ $0.lastInstalled }), view.number >= number { return completion() }
        guard waiters.count < Limits.awaitedViews else { return }
        waiters.append(
            Waiter(number: number, deadline: node.now + Limits.changeInterval, completion: completion))
    }

    func notifyWaiters(ofInstalledView view: View) {
        let due = waiters.filter { $0.number <= view.number }
        waiters.removeAll { $0.number <= view.number || $0.deadline < node.now }
        for waiter in due { waiter.completion() }
    }

    /// Records the members that `view` removed. Such members may keep acting on an earlier view until their permits to
    /// start tasks expire.
    func recordDepartures(in view: View, after previousView: View?) {
        let now = node.now
        if view.number > (previousView?.number ?? 0) + 1 { lastViewGapAt = now }
        if view.number == 1 { lastViewGapAt = nil }
        for member in previousView?.members ?? [] { former[member.voter] = now }
        // A data directory is locked, so a successor on the same disk proves that its predecessor has stopped.
        former = former.filter { now - $0.value < Limits.fencingDelay && view.member($0.key.name)?.voter != $0.key }
    }

    /// Reports how far `view` has spread through the cluster.
    ///
    /// - Parameter informed: The processes that are known to have installed `view`. Names are not enough, because a
    ///   node and its replacement share one.
    /// - Returns: `isEverybodyInformed` is true if no node can still be acting on an earlier view. `isMajorityInformed`
    ///   is true if a majority of the voters has installed `view`.
    func propagationProgress(of view: View, informedProcesses informed: Set<NodeID>) -> (
        isEverybodyInformed: Bool, isMajorityInformed: Bool
    ) {
        let members = (node.views.onLoop { $0.view } ?? view).members
        let voters = members.count { informed.contains($0.id) && view.voters.contains($0.voter) }
        let lastDepartureAt = (former.values + [lastViewGapAt].compactMap(\.self)).max()
        return (
            members.allSatisfy { informed.contains($0.id) }
                && lastDepartureAt.map { node.now - $0 >= Limits.fencingDelay } ?? true,
            voters >= view.majority
        )
    }
}

extension Limits {
    /// The maximum number of requests that wait for a view.
    static let awaitedViews = 256
}
