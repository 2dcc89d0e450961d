import ApusPrimitives

/// Whom each node holds dead or gone: that generation does not come back.
///
/// A node that returns under a new generation of its own was away itself, and begins anew.
struct DeadMemberTracker {
    private struct ObserverState {
        let observer: NodeID
        let start: Int
        var ended: Set<NodeID> = []
    }

    private var observers: [Int: ObserverState] = [:]

    /// - Parameters:
    ///   - members: whom the node knows, and whether they live.
    ///   - start: which start of its process it is.
    /// - Returns: who was dead or gone for it before, and lives.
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
