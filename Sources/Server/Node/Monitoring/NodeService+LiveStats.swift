import ApusMembership
import ApusPrimitives
import ApusService
import ApusViews

/// Provides live statistics to monitoring clients.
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

    /// Returns the members sorted by name, including members of the view that gossip has not reported to this process.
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
    /// Returns the state to report for a member. A dead member is reported as `left` once it needs no more attention:
    /// other nodes have taken over its work, and it has not returned.
    func memberState(of record: MemberRecord, in view: View?) -> ClusterReport.MemberState {
        switch record.state {
        case .alive: view?.member(record.id) != nil ? .alive : .joining
        case .suspect: .suspect
        case .dead:
            // A node that died before this process started is not expected to return.
            view?.member(record.id.name) == nil
                && (now - record.since > Limits.deadNodeGracePeriod || record.reportedAt.map { $0 < startedAt } ?? true
                    || isDismissed(record.id))
                ? .left : .dead
        case .left: .left
        }
    }
}

extension Limits {
    /// How long a live statistics request waits for each node. The timeout is short because the next request follows
    /// soon.
    static let liveStatsTimeout = Duration.milliseconds(200)
    /// How long a dead node is expected to return. Restarting a node or replacing its machine takes less time.
    static let deadNodeGracePeriod = Duration.seconds(600)
}
