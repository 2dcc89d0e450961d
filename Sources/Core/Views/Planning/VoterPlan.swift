import ApusPrimitives

/// Chooses the voters: all eligible members up to `Limits.voters`, except that four members have three voters and six
/// have five.
///
/// Four voters need a majority of three. They tolerate no more failures than three voters, wait for one more response,
/// and can split evenly. The same applies to six. Two members are different: with a single voter, that voter's failure
/// would stop the cluster. With two voters, either can fail, provided that `TieBreaker` or an exit proof breaks the tie
/// (see `ViewAgreement`). So if one of three voters dies, both survivors vote, and if another dies, the last one
/// continues under the tiebreak rules.
///
/// Current voters are chosen first, the living before the suspects, and then other living members, each group in name
/// order. A new voter must respond directly to the observer, because making a voter of a node that has just left
/// permanently may be impossible to undo. Draining members vote only if all members are draining. A voter whose disk
/// was wiped stays a voter under its new disk ID.
///
/// Once all members have announced their zones and no voter is a suspect, `Placement` spreads the voters over zones and
/// machines, and may choose fewer.
enum VoterPlan {
    static func nextVoters(after view: View, among plannedMembers: PlannedMembers) -> [StoreHolder] {
        let present = Set(view.voters.map(\.name))
        func voterCandidates(where isEligible: (NodeName) -> Bool) -> [Member] {
            let eligible = plannedMembers.members.filter { isEligible($0.id.name) }
            let voters = eligible.filter { present.contains($0.id.name) }
            return voters.filter { plannedMembers.isAlive($0.id.name) }
                + voters.filter { !plannedMembers.isAlive($0.id.name) }
                + eligible.filter { !present.contains($0.id.name) && plannedMembers.isAliveAndConnected($0.id.name) }
        }
        var chosen = voterCandidates { !plannedMembers.isOutOfService($0) }
        if chosen.isEmpty { chosen = voterCandidates { _ in true } }
        let count = voterCount(forCandidateCount: chosen.count)
        let currentCount = chosen.count { present.contains($0.id.name) }
        let zones = plannedMembers.members.map { plannedMembers.zone(of: $0.id.name) }
        guard count >= 3 else { return chosen.prefix(count).map(\.voter).indexSorted() }
        guard !zones.contains(.pending), chosen.allSatisfy({ plannedMembers.isAlive($0.id.name) }) else {
            // A planner that knows more may have chosen fewer voters on purpose.
            let keepsVoters = currentCount == view.voters.count && currentCount >= 3
            return chosen.prefix(keepsVoters ? currentCount : count).map(\.voter).indexSorted()
        }
        let locations = chosen.map {
            NodeLocation(zone: plannedMembers.zone(of: $0.id.name).zone, machine: $0.profile.peer.host)
        }
        return Placement.voters(
            among: locations, currentCount: currentCount, sizes: Array(stride(from: 3, through: count, by: 2))
        )
        .map { chosen[$0].voter }.indexSorted()
    }

    /// Returns the number of voters for the given number of candidates.
    static func voterCount(forCandidateCount candidates: Int) -> Int {
        let count = min(Limits.voters, candidates)
        return count > 2 && count.isMultiple(of: 2) ? count - 1 : count
    }
}
