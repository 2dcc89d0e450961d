public import ApusPrimitives

/// Whether a cluster keeps its quorum and all of its ledgers when any one zone is lost.
public struct ZoneSurvival: Hashable, Sendable {
    /// The zones of the members, sorted.
    public var zones: [String]
    /// The reasons why the loss of a zone may not be survivable. Empty if it is.
    public var risks: [String] = []
    /// Whether the members allow a placement without risks.
    public var isAttainable: Bool

    /// Returns nil if no member has a zone.
    public init?(_ view: View, zoneOf zone: (NodeName) -> String?) {
        zones = Set(view.members.compactMap { zone($0.id.name) }).indexSorted()
        guard !zones.isEmpty else { return nil }
        let unzoned = view.members.map(\.id.name).filter { zone($0) == nil }
        let usable = Set(view.members.filter(\.isInService).compactMap { zone($0.id.name) }).count
        isAttainable = usable >= 3 && unzoned.isEmpty && view.settings.copies > 1
        if !unzoned.isEmpty {
            risks.append(
                "no zone is known for \(unzoned.map(\.rawValue).joined(separator: ", ")); set --zone on every node")
        }
        if view.settings.copies == 1 { risks.append("each task has only one replica") }
        for name in zones {
            let voters = view.voters.count { zone($0.name) == name }
            if view.voters.count - voters < view.majority {
                risks.append(
                    "zone \(name) has \(voters) of \(view.voters.count) voters, so the others have no majority"
                        + (usable < 3 ? "; run nodes in three zones" : ""))
            }
            let confined = view.ledgers.filter { ledger in
                view.isAvailable(ledger)
                    && ledger.replicas.allSatisfy { zone($0.name) == name || view.member($0.name) == nil }
            }
            guard !confined.isEmpty, view.settings.copies > 1 else { continue }
            let owners = Set(confined.map(\.primary.name.rawValue)).indexSorted().joined(separator: ", ")
            risks.append("tasks owned by \(owners) are stored only in zone \(name)")
        }
    }
}
