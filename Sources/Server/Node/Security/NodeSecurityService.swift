import ApusPrimitives
import ApusSecurity
import ApusService
import ApusViews
import ApusWire

/// Provides the HTTP server with the data for checking API tokens, and reports which members have which cluster keys.
/// API tokens are stored in the cluster's settings, and are changed like any other setting.
struct NodeSecurityService: SecurityService {
    let node: NodeContext

    var tokenRules: TokenRules? { node.tokenRules }

    var hasLatestSettings: Bool { node.permitWindow.isOpen(for: node.permitWindow.pass, at: node.scheduler.boottime) }

    func recordUnauthenticatedRequest(from host: String) { node.tokenless.recordRequest(fromHost: host, at: node.now) }

    func unauthenticatedClients() async -> ClusterResult<[String]> {
        let (responses, missing) = await node.rpc.callPeers(.unauthenticatedHosts, (), within: Limits.statusTimeout)
        let hosts = Set(responses.values.joined()).union(node.tokenless.hosts(at: node.now))
        return ClusterResult(hosts.indexSorted(), missing: missing)
    }

    func clusterKeyReport() async -> ClusterKeyReport? {
        guard let view = node.view else { return nil }
        let responses = await node.fanOut.callAllNodes(.keys, (), within: Limits.statusTimeout).responses
        let members = view.members.map(\.id.name).indexSorted().map { name in
            ClusterKeyReport.Member(
                name: name, keys: responses[name]?.map { KeyID(rawValue: UInt32(truncatingIfNeeded: $0)).description })
        }
        var report = ClusterKeyReport(isRequired: view.settings.requiresClusterKey, members: members)
        // Also report the nodes that are down. They are no longer in the cluster view, but they need a valid cluster
        // key to rejoin.
        let gone = await node.membership.members.filter {
            view.member($0.id.name) == nil && !node.isMarkedPermanentlyGone($0.id)
        }
        report.absent = Set(gone.map(\.id.name)).indexSorted()
        (report.mismatches, report.openAPINotice) = await node.membership.run { [node] _ in
            (
                node.authenticator.policy.persistentKeyMismatches(at: node.now).map {
                    node.keyMismatchWarning(for: $0)
                },
                node.unauthenticatedAPINotice
            )
        }
        return report
    }
}
