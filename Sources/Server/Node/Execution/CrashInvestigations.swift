import ApusPrimitives

/// Tracks nodes that just died, and which peers have reported the tasks that were running there. Until all have
/// reported, any task may be the cause of the crash.
///
/// | Event | Effect on the investigation of that node |
/// | --- | --- |
/// | this node loses a link to it | opens, and awaits reports from this node and all linked peers |
/// | a complete report arrives | no longer awaits the sender; the report may arrive before the investigation opens |
/// | this node loses a link to another peer | no longer awaits that peer |
/// | the node is linked again, or `Limits.crashInvestigationTimeout` passes | is removed |
struct CrashInvestigations {
    private struct Investigation {
        /// The nodes whose crash reports are required. Nil if this node has received a report but has not lost its own
        /// connection to the crashed node.
        var awaited: Set<NodeID>?  // Bound: at most one entry per member.
        var reported: Set<NodeID> = []  // Bound: at most one entry per member.
    }

    private var investigations: [NodeID: Investigation] = [:]  // Bound: at most one entry per recently lost member.

    /// Whether any investigation is still missing a report.
    var isOpen: Bool { investigations.values.contains { $0.awaited?.isSubset(of: $0.reported) == false } }

    func isInvestigating(_ crashedNode: NodeID) -> Bool { investigations[crashedNode] != nil }

    mutating func recordLostLink(to crashedNode: NodeID, awaitingReportsFrom reporters: Set<NodeID>) {
        for other in Array(investigations.keys) { investigations[other]?.reported.insert(crashedNode) }
        if investigations[crashedNode]?.awaited == nil {
            investigations[crashedNode, default: Investigation()].awaited = reporters
        }
    }

    mutating func recordReport(about crashedNode: NodeID, from reporter: NodeID) {
        investigations[crashedNode, default: Investigation()].reported.insert(reporter)
    }

    mutating func removeInvestigation(of crashedNode: NodeID) { investigations[crashedNode] = nil }
}

extension Limits {
    /// How long a node waits for crash reports.
    static let crashInvestigationTimeout = Duration.seconds(2)
}
