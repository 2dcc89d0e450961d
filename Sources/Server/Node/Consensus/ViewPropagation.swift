import ApusPrimitives
import ApusViews

/// Tracks which nodes may still act on an earlier view, and serves requests that wait until this node has a given view.
/// A settings change uses both to determine when it is in effect everywhere.
///
/// `@unchecked`: accessed only on the event loop.
final class ViewPropagation: @unchecked Sendable {
    /// A caller that waits until this node has installed a given view.
    private struct Waiter {
        var number: UInt64
        var deadline: Instant
        var completion: @Sendable () -> Void
    }

    private let node: NodeContext
    private var waiters: [Waiter] = []
    /// Recently removed members, with the time at which this node saw the removal.
    /// Bound: at most one entry per member removed in the last few seconds.
    private var former: [NodeName: Instant] = [:]
    /// The time at which this process started, or at which it last skipped a view number. The views that this process
    /// missed may have listed members that it does not know.
    private var lastViewGapAt: Instant

    init(_ node: NodeContext) {
        self.node = node
        lastViewGapAt = node.now
    }

    /// Calls `completion` once a view with at least this number is installed. If the view does not arrive soon,
    /// `completion` may never be called, so the caller must retry.
    func whenViewInstalled(number: UInt64, _ completion: @escaping @Sendable () -> Void) {
        if let view = node.views.view, view.number >= number { return completion() }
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
        if previousView.map({ view.number > $0.number + 1 }) ?? true { lastViewGapAt = now }
        former = former.filter { now - $0.value < Limits.fencingDelay && view.member($0.key) == nil }
        for member in previousView?.members ?? [] where view.member(member.id.name) == nil {
            former[member.id.name] = now
        }
    }

    /// Reports how far `view` has spread through the cluster.
    ///
    /// - Parameter informed: The nodes that are known to have installed `view`.
    /// - Returns: `isEverybodyInformed` is true if no node can still be acting on an earlier view. `isMajorityInformed`
    ///   is true if a majority of the voters has installed `view`.
    func propagationProgress(of view: View, informedNodes informed: Set<NodeName>) -> (
        isEverybodyInformed: Bool, isMajorityInformed: Bool
    ) {
        let all = Set(view.members.map(\.id.name)).union(former.keys)
        let voters = view.voters.count { informed.contains($0.name) }
        let isAnybodyUnknown = node.now - lastViewGapAt < Limits.fencingDelay
        return (all.isSubset(of: informed) && !isAnybodyUnknown, voters >= view.majority)
    }
}

extension Limits {
    /// The maximum number of requests that wait for a view.
    static let awaitedViews = 256
}
