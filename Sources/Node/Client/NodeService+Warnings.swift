import ApusPrimitives
import ApusService
import ApusViews

/// What a user should know or do, one sentence each: what is wrong, what it means, and what ends it.
extension NodeService {
    func warnings(
        _ all: Everybody, _ ledgers: [ClusterReport.LedgerReport], _ members: [ClusterReport.MemberReport]
    ) async -> [String] {
        guard let view = all.view else {
            return [await unreadiness()].compactMap(\.self) + (all.answers[node.name]?.complaints ?? [])
        }
        let caution = await actors.registry.caution
        let strangers = await strangers()
        // What all of them say is said once.
        let complaints = Set(all.answers.values.flatMap(\.complaints)).sorted()
        return complaints + majority(members, view)
            + unavailable(ledgers) + thin(ledgers, members, view) + disks(members)
            + keys(all) + registry(all, caution) + strangers + breakers(all) + workerWarnings(all)
            + members.filter { $0.state == .suspect }.map { "\($0.name) does not answer: it may be gone, or slow" }
    }

    /// Who takes no tasks, and why. Without a majority all have the same reason: it is told once.
    private func majority(_ members: [ClusterReport.MemberReport], _ view: View) -> [String] {
        let living = view.voters.count { voter in members.contains { $0.name == voter.name && $0.state == .alive } }
        let mine = members.first { $0.name == node.name }?.status?.standing
        if living < view.majority {
            return [mine?.unreadiness ?? "only \(living) of \(view.voters.count) voters live: no view can change"]
        }
        return members.filter { $0.state == .alive && !$0.load.isDraining }.compactMap(\.status?.standing.unreadiness)
    }

    private func unavailable(_ ledgers: [ClusterReport.LedgerReport]) -> [String] {
        ledgers.filter { !$0.isAvailable }.map { ledger in
            let holders = ([ledger.primary] + ledger.backups).map(\.rawValue).joined(separator: ", ")
            return
                "tasks that \(ledger.founder) took wait (ledger \(ledger.id)): no copy of them is here. They go on when "
                + "\(ledger.backups.isEmpty ? holders : "one of \(holders)") comes back with its disk"
        }
    }

    private func thin(
        _ ledgers: [ClusterReport.LedgerReport], _ members: [ClusterReport.MemberReport], _ view: View
    ) -> [String] {
        let thin = ledgers.filter { $0.isAvailable && !$0.isFullyReplicated }
        guard !thin.isEmpty else { return [] }
        let living = members.count { $0.state == .alive }
        let owners = Set(thin.map(\.primary)).sorted().map(\.rawValue).joined(separator: ", ")
        let remedy = living < Int(view.settings.copies) ? "start another node" : "another copy is being made"
        return ["tasks of \(owners) have fewer than \(view.settings.copies) copies: \(remedy)"]
    }

    func breakers(_ all: Everybody) -> [String] {
        let types = Set(all.answers.values.flatMap(\.breakers).filter { $0.rest != nil }.map(\.taskType)).sorted()
        guard !types.isEmpty else { return [] }
        return [
            "tasks of the type \(types.joined(separator: ", ")) fail one after the other, so they wait: see /api/task-types"
        ]
    }

    private func disks(_ members: [ClusterReport.MemberReport]) -> [String] {
        members.filter { $0.status?.disk.isFull == true }.map {
            "\($0.name) has no room on its disk: it takes no new tasks and goes on with those that it has; free space "
                + "there, and it takes tasks again by itself"
        }
    }

    private func keys(_ all: Everybody) -> [String] {
        all.answers.sorted { $0.key < $1.key }.compactMap { name, status in
            guard let keys = status.keys, let share = keys.tightShare else { return nil }
            return
                "\(name) remembers \(keys.count) idempotency keys, which take \(share) % of their room: without any, it "
                + "refuses tasks with new keys, and schedules do not fire; a shorter idempotency_window frees keys sooner, and "
                + "a greater --max-queued-bytes gives them more room"
        }
    }

    private func strangers() async -> [String] {
        let strangers = await actors.membership.strangers
        guard !strangers.isEmpty else { return [] }
        let names = strangers.map { "\($0.name) at \($0.address)" }.joined(separator: ", ")
        return [
            "\(names) belong to another cluster that is called \(node.configuration.cluster) as well, and speak to "
                + "\(node.name): they are not listened to; give each cluster a name of its own (--cluster)"
        ]
    }

    private func registry(_ all: Everybody, _ caution: String?) -> [String] {
        let disconnected = all.answers.filter { $0.value.isRegistryConnected == false }
        guard !disconnected.isEmpty else { return [caution].compactMap(\.self) }
        return Dictionary(grouping: disconnected.keys) { disconnected[$0]?.registryProblem ?? "" }.map {
            reason, names in
            let names = names.sorted().map(\.rawValue).joined(separator: ", ")
            return
                "\(names) cannot use the registry\(reason.isEmpty ? "" : " (\(reason))"): results wait in the ledgers, and new "
                + "nodes may not find the cluster by it"
        }.sorted()
    }
}
