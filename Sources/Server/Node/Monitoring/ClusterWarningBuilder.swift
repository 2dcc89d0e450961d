import ApusPrimitives
import ApusService
import ApusViews

/// Builds the warnings about the cluster itself, each with its effect and its fix. Any warning makes the cluster
/// `degraded`, so application problems (no worker, stuck handlers, open circuit breakers) do not belong here: they are
/// alerts (`AlertEvaluator`).
struct ClusterWarningBuilder: Sendable {
    let node: NodeContext

    func clusterWarnings(
        statuses: NodeStatuses, ledgers: [LedgerDocument], members: [ClusterReport.MemberReport]
    ) async -> [String] {
        guard let view = statuses.view else {
            return [await node.healthService.notReadyReason()].compactMap(\.self)
                + (statuses.responses[node.name]?.warnings ?? [])
        }
        let registryWarning = await node.registryActor.warning
        let foreignNodes = await warningsAboutNodesOfOtherClusters()
        // Deduplicate warnings that several nodes report.
        let nodeWarnings = Set(statuses.responses.values.flatMap(\.warnings)).indexSorted()
        return nodeWarnings + quorumWarnings(for: members, in: view).filter { !nodeWarnings.contains($0) }
            + impairmentWarnings(in: view, statuses: statuses)
            + view.ledgers.compactMap { $0.unavailabilityWarning(in: view) }
            + underReplicationWarnings(for: ledgers, members: members, in: view)
            + fullDiskWarnings(members)
            + idempotencyKeyCapacityWarnings(from: statuses)
            + redisWarnings(from: statuses, configurationWarning: registryWarning) + foreignNodes
            + members.filter { $0.state == .suspect }.map {
                "\($0.name) is not responding; it may be down or overloaded"
            }
    }

    /// Returns a warning for each node that does not accept tasks. If the cluster has no quorum, returns a single
    /// warning instead, because that cause affects all nodes.
    private func quorumWarnings(for members: [ClusterReport.MemberReport], in view: View) -> [String] {
        let living = view.voters.count { voter in members.contains { $0.name == voter.name && $0.state == .alive } }
        let localReadiness = members.first { $0.name == node.name }?.status?.readiness
        if living < view.majority {
            return [
                localReadiness?.notReadyReason
                    ?? "the cluster has no quorum (voters alive: \(living) of \(view.voters.count))"
            ]
        }
        return members.filter { $0.state == .alive && !$0.load.isDraining }.compactMap(
            \.status?.readiness.notReadyReason)
    }

    /// Returns a warning for each impaired member whose own warnings did not arrive.
    private func impairmentWarnings(in view: View, statuses: NodeStatuses) -> [String] {
        view.members.filter { $0.isImpaired && statuses.responses[$0.id.name] == nil }.map {
            "\($0.id.name) is out of service, because its disk is stalled or its links drop large packets; see its log"
        }
    }

    private func underReplicationWarnings(
        for ledgers: [LedgerDocument], members: [ClusterReport.MemberReport], in view: View
    ) -> [String] {
        let underReplicated = ledgers.filter { $0.isAvailable && !$0.isFullyReplicated }
        guard !underReplicated.isEmpty else { return [] }
        let living = members.count { $0.state == .alive && view.member($0.name)?.isImpaired != true }
        let owners = Set(underReplicated.map(\.primary)).indexSorted().joined(separator: ", ")
        let impaired = view.members.filter(\.isImpaired).map(\.id.name.rawValue)
        let isStuck = underReplicated.allSatisfy { impaired.contains($0.primary) }
        let remedy =
            isStuck
            ? "replication resumes when the owner's disk and links work"
            : living < Int(view.settings.copies) ? "start another node" : "replication is in progress"
        return ["tasks owned by \(owners) have fewer than \(view.settings.copies) replicas; \(remedy)"]
    }

    private func fullDiskWarnings(_ members: [ClusterReport.MemberReport]) -> [String] {
        members.filter { $0.status?.disk.isFull == true }.map {
            "the disk of \($0.name) is full, so the node rejects new tasks but still runs existing ones; free up disk "
                + "space, and it resumes automatically"
        }
    }

    private func idempotencyKeyCapacityWarnings(from statuses: NodeStatuses) -> [String] {
        statuses.responses.indexSorted { $0.key < $1.key }.compactMap { name, status in
            guard let keys = status.keys, let share = keys.warningPercent else { return nil }
            return
                "\(name) has used \(share)% of its capacity for idempotency keys (\(MessageText.formatCount(keys.count, "key"))); at 100% it "
                + "rejects tasks with new keys, which also stops schedules, so shorten idempotency_window or raise "
                + "--max-queued-bytes"
        }
    }

    /// The usual cause is that each node first started without seeds or Redis, and so created a cluster of its own.
    static let adviceForClustersOfOneName =
        "clusters never merge, so to move a node to another cluster, back up any tasks that you need and restart it "
        + "with an empty data directory; to keep both clusters, give each a distinct --cluster name"

    private func warningsAboutNodesOfOtherClusters() async -> [String] {
        let foreignNodes = await node.membership.foreignNodes
        guard !foreignNodes.isEmpty else { return [] }
        let names = foreignNodes.map { "\($0.name) at \($0.address)" }.joined(separator: ", ")
        return [
            "\(node.name) is ignoring messages from a different cluster that is also named \(node.configuration.cluster) "
                + "(\(names)); \(Self.adviceForClustersOfOneName)"
        ]
    }

    private func redisWarnings(from statuses: NodeStatuses, configurationWarning registryWarning: String?) -> [String] {
        let disconnected = statuses.responses.filter { $0.value.isRegistryConnected == false }
        guard !disconnected.isEmpty else { return [registryWarning].compactMap(\.self) }
        return Dictionary(grouping: disconnected.keys) { disconnected[$0]?.registryProblem ?? "" }.map {
            reason, names in
            let names = names.indexSorted().map(\.rawValue).joined(separator: ", ")
            return
                "\(names) cannot use Redis\(reason.isEmpty ? "" : " (\(reason))"); results stay on the nodes until it is back, and new "
                + "nodes may not discover the cluster"
        }.indexSorted()
    }
}
