import ApusPrimitives

/// Tracks the members that each node considers dead or departed, to check that such a generation never becomes alive
/// again.
///
/// A node's record is cleared when the node restarts or rejoins under a new generation.
struct DeadMemberTracker {
    private struct ObserverState {
        let observer: NodeID
        let start: Int
        var ended: Set<NodeID> = []
    }

    private var observers: [Int: ObserverState] = [:]

    /// Records a node's current member list.
    /// - Parameters:
    ///   - members: The members that the node knows, and whether the node considers each alive.
    ///   - start: The start count of the node's process.
    /// - Returns: A member that the node considered dead or departed earlier and now considers alive, or nil.
    mutating func findResurrectedMember(
        _ members: [(id: NodeID, isLiving: Bool)], by observer: NodeID, start: Int, at node: Int
    ) -> NodeID? {
        if observers[node].map({ $0.observer != observer || $0.start != start }) ?? true {
            observers[node] = ObserverState(observer: observer, start: start)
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
