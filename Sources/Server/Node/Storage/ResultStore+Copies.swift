import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Results of this node's tasks that lack copies, and those who have kept them and are gone.
extension ResultStore {
    /// What a person should know, above all before another node goes.
    func copyComplaints() -> [String] {
        var complaints: [String] = []
        if short > 0 {
            complaints.append(
                "\(node.name) is re-replicating \(MessageText.count(short, "large result")); do not remove another node "
                    + "until this finishes")
        }
        let awaited = stranded.holders.filter { !isGone($0) }.map(\.name.rawValue).sorted()
        if !awaited.isEmpty {
            complaints.append(
                "\(node.name) has \(MessageText.count(stranded.count, "large result")) stored only on nodes that are down (\(awaited.joined(separator: ", "))); restart "
                    + "those nodes with their data directories within \(Limits.holderPatience.components.seconds / 60) minutes, or the "
                    + "results are considered lost")
        }
        return complaints
    }

    func install(_ view: View, after previous: View?) {
        if absences.count >= Limits.members { absences = [:] }
        for member in previous?.members ?? [] where view.member(member.id.name)?.replica != member.replica {
            absences[member.replica] = node.now
        }
    }

    /// Whether somebody who does not answer will not do so any more: no view has listed this store for long.
    func isGone(_ holder: StoreHolder) -> Bool {
        let (view, mayVouch) = node.colleagues.queue.onLoop { ($0.view, $0.mayVouch) }
        guard let view, mayVouch, view.member(holder.name)?.replica != holder else {
            absences[holder] = nil
            return false
        }
        let since = absences[holder] ?? node.now
        absences[holder] = since
        return node.now - since > Limits.holderPatience
    }
}

extension Limits {
    /// Who keeps a result, and is no member for so long, is taken for lost.
    fileprivate static let holderPatience = Duration.seconds(600)
}
