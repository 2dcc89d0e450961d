import ApusMembership
import ApusPrimitives
import ApusService
import ApusViews

/// What those see who watch the cluster.
extension NodeService {
    func liveStats() async -> ClusterLiveStats {
        let (responses, _) = await callAllNodes(.liveStats, (), within: Limits.liveStatsTimeout)
        let members = await components.membership.members
        let view = node.view
        return ClusterLiveStats(
            at: node.timestamp, cluster: node.configuration.cluster, clusterID: view?.cluster,
            respondingNode: node.identity, members: self.liveStatsMembers(members, view), viewNumber: view?.number ?? 0,
            voters: view?.voters.map(\.name) ?? [],
            ledgers: (view?.ledgers ?? []).map {
                ClusterLiveStats.Ledger(id: $0.id, primary: $0.primary.name, backups: $0.backups.map(\.name))
            }, nodes: responses, pausedQueues: Set((view?.settings.queues ?? []).lazy.filter(\.isPaused).map(\.name)))
    }

    func recentSamples(seconds: Int) async -> ClusterSamples {
        let (responses, missing) = await callAllNodes(.samples, UInt64(seconds), within: Limits.statusTimeout)
        return ClusterSamples(nodes: responses, missing: missing)
    }

    func clientAddresses() async -> [Address] {
        let members = await components.membership.members.map(\.profile.http)
        return members + (node.view?.members.map(\.profile.http) ?? [])
    }

    /// Ascending by name: also those that the view lists, and that this process has never heard of.
    private func liveStatsMembers(_ records: [MemberRecord], _ view: View?) -> [ClusterLiveStats.Member] {
        let known = records.map {
            ClusterLiveStats.Member(
                name: $0.id.name, state: node.memberState(of: $0, in: view), generation: $0.id.generation,
                http: $0.profile.http)
        }
        let absent = (view?.members ?? []).filter { member in !known.contains { $0.name == member.id.name } }.map {
            ClusterLiveStats.Member(
                name: $0.id.name, state: .absent, generation: $0.id.generation, http: $0.profile.http)
        }
        return (known + absent).sorted { $0.name < $1.name }
    }
}

extension NodeContext {
    /// One that is dead counts as left once nobody need do anything about it: others have what it had, and it has not come back.
    func memberState(of record: MemberRecord, in view: View?) -> ClusterReport.MemberState {
        switch record.state {
        case .alive: view?.member(record.id) != nil ? .alive : .joining
        case .suspect: .suspect
        case .dead:
            // One that was gone before this process began is not missed by it.
            view?.member(record.id.name) == nil
                && (now - record.since > Limits.deadNodeGracePeriod || record.reportedAt.map { $0 < startedAt } ?? true
                    || isDismissed(record.id))
                ? .left : .dead
        case .left: .left
        }
    }
}

extension Limits {
    /// How long a pulse waits for a node: the next one is due soon.
    static let liveStatsTimeout = Duration.milliseconds(200)
    /// For so long a node that has died is expected back: a restart takes less, and so does a new machine in its place.
    static let deadNodeGracePeriod = Duration.seconds(600)
}
