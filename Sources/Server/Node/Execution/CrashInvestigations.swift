import ApusPrimitives

/// Nodes that have ended a moment ago, and who has told what ran there. Until all have, any task may be the one that ended it.
///
/// | event | the inquest about that node |
/// | --- | --- |
/// | a link with it is lost here | opens, and awaits this node and all others that are linked |
/// | somebody has told all that it knows | does not await that one any more; it may come before the inquest opens |
/// | a link with another node is lost | does not await that one any more |
/// | it is linked again, or `Limits.inquestPatience` is over | is forgotten |
struct CrashInvestigations {
    private struct Investigation {
        /// Nil: only others have lost their links so far.
        var awaited: Set<NodeID>?  // Bound: members.
        var reported: Set<NodeID> = []  // Bound: members.
    }

    private var investigations: [NodeID: Investigation] = [:]  // Bound: members of the last `Limits.inquestPatience`.

    /// Whether somebody's word is missing.
    var isOpen: Bool { investigations.values.contains { $0.awaited?.isSubset(of: $0.reported) == false } }

    func contains(_ subject: NodeID) -> Bool { investigations[subject] != nil }

    mutating func recordLostLink(_ subject: NodeID, awaiting reporters: Set<NodeID>) {
        for other in Array(investigations.keys) { investigations[other]?.reported.insert(subject) }
        if investigations[subject]?.awaited == nil {
            investigations[subject, default: Investigation()].awaited = reporters
        }
    }

    mutating func recordReport(about subject: NodeID, from reporter: NodeID) {
        investigations[subject, default: Investigation()].reported.insert(reporter)
    }

    mutating func remove(_ subject: NodeID) { investigations[subject] = nil }
}

extension Limits {
    /// How long a node waits to hear what ran at one that has ended. Nodes of an earlier version never tell.
    static let crashInvestigationTimeout = Duration.seconds(2)
}
