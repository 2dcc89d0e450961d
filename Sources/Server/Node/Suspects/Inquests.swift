import ApusPrimitives

/// Nodes that have ended a moment ago, and who has told what ran there. Until all have, any task may be the one that ended it.
///
/// | event | the inquest about that node |
/// | --- | --- |
/// | a link with it is lost here | opens, and awaits this node and all others that are linked |
/// | somebody has told all that it knows | does not await that one any more; it may come before the inquest opens |
/// | a link with another node is lost | does not await that one any more |
/// | it is linked again, or `Limits.inquestPatience` is over | is forgotten |
struct Inquests {
    private struct Inquest {
        /// Nil: only others have lost their links so far.
        var awaited: Set<NodeID>?  // Bound: members.
        var heard: Set<NodeID> = []  // Bound: members.
    }

    private var inquests: [NodeID: Inquest] = [:]  // Bound: members of the last `Limits.inquestPatience`.

    /// Whether somebody's word is missing.
    var isOpen: Bool { inquests.values.contains { $0.awaited?.isSubset(of: $0.heard) == false } }

    func knows(_ subject: NodeID) -> Bool { inquests[subject] != nil }

    mutating func lost(_ subject: NodeID, awaiting witnesses: Set<NodeID>) {
        for other in Array(inquests.keys) { inquests[other]?.heard.insert(subject) }
        if inquests[subject]?.awaited == nil { inquests[subject, default: Inquest()].awaited = witnesses }
    }

    mutating func heard(of subject: NodeID, from witness: NodeID) {
        inquests[subject, default: Inquest()].heard.insert(witness)
    }

    mutating func forget(_ subject: NodeID) { inquests[subject] = nil }
}

extension Limits {
    /// How long a node waits to hear what ran at one that has ended. Nodes of an earlier version never tell.
    static let inquestPatience = Duration.seconds(2)
}
