import ApusPrimitives

/// Tracks the members that each node considers dead or departed, to check that no node later considers the same
/// `NodeID` alive again.
///
/// A node's record is cleared when the node restarts or rejoins under a new generation.
struct DeadMemberTracker {
    private struct ObserverState {
        let observer: NodeID
        let start: Int
        var ended: Set<NodeID> = []
    }

    private var observers: [Int: ObserverState] = [:]

    /// Records a node's current member list, and searches it for a member that has come back to life.
    /// - Parameters:
    ///   - members: The members that the node knows, and whether the node considers each alive.
    ///   - startCount: The number of times that the node's process was started.
    /// - Returns: A member that the node considered dead or departed earlier and now considers alive, or nil if there
    ///   is none.
    mutating func findResurrectedMember(
        among members: [(id: NodeID, isLiving: Bool)], seenBy observer: NodeID, startCount: Int, onNode node: Int
    ) -> NodeID? {
        if observers[node].map({ $0.observer != observer || $0.start != startCount }) ?? true {
            observers[node] = ObserverState(observer: observer, start: startCount)
        }
        for member in members {
            if member.isLiving {
                if observers[node]?.ended.contains(member.id) == true { return member.id }
            } else {
                observers[node]?.ended.insert(member.id)
            }
        }
        return nil
    }
}
