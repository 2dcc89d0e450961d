import ApusPrimitives
import ApusViews

/// Tracks when each pair of nodes could last communicate. The checkers use these times to verify, independently of the
/// nodes' own state, that a node without a quorum stops starting tasks (rule R3).
///
/// Connectivity is sampled periodically and just before it changes. A connection that begins and ends between two samples
/// is not seen.
///
/// `@unchecked`: used only on the simulation thread.
final class ConnectivityTracker: @unchecked Sendable {
    /// The lifetime of a node's permit to start tasks (rule R3). The lifetime is measured from the time at which the
    /// node sent a request that a quorum then acknowledged.
    static let fence = Duration.seconds(2)
    /// Tolerance for clock drift and for the interval between two samples.
    static let slack = Duration.milliseconds(250)
    static let interval = Duration.milliseconds(50)

    private struct Link {
        /// When a request could last reach the peer's running process.
        var lastRequest: Instant
        /// When the latest request was sent whose response can have arrived. The kernel delivers a response after a
        /// partition has healed, even if the peer's process has exited since.
        var lastAnsweredRequest: Instant
    }

    private let world: World
    /// Indexed by the requesting node, and then by its peer.
    private var links: [[Link]] = []
    private let isEnabled: Bool
    private let groundTruth: GroundTruth

    init(_ groundTruth: GroundTruth, isEnabled: Bool) {
        self.groundTruth = groundTruth
        self.isEnabled = isEnabled
        world = groundTruth.world
    }

    func sampleConnectivity() {
        guard isEnabled else { return }
        trackNewNodes()
        for node in links.indices where isRunning(node) {
            for peer in links.indices where peer != node { links[node][peer] = currentLink(from: node, to: peer) }
        }
    }

    private func isRunning(_ node: Int) -> Bool { world.nodes[node].isUp && !world.nodes[node].isPaused }

    private func currentLink(from node: Int, to peer: Int) -> Link {
        var link = links[node][peer]
        if isRunning(peer), !world.network.isCut(from: node, to: peer) { link.lastRequest = world.now }
        if !world.network.isCut(from: peer, to: node) { link.lastAnsweredRequest = link.lastRequest }
        return link
    }

    private func trackNewNodes() {
        guard links.count < world.nodes.count else { return }
        let new = Link(lastRequest: world.now, lastAnsweredRequest: world.now)
        links = world.nodes.indices.map { node in
            world.nodes.indices.map { peer in max(node, peer) < links.count ? links[node][peer] : new }
        }
    }

    private func timeSinceContact(between node: Int, and peer: Int) -> Duration {
        guard node != peer else { return .zero }
        return world.now - (isRunning(node) ? currentLink(from: node, to: peer) : links[node][peer]).lastAnsweredRequest
    }

    /// Returns why the node must not start tasks now, or nil if the node was in contact with a quorum recently enough
    /// to start tasks.
    func reasonToForbidStarts(onNode node: Int) -> String? {
        guard isEnabled, node < links.count, let view = world.nodes[node].inspect({ $0.view }) ?? nil else {
            return nil
        }
        var reachableVoters = 0
        var silences: [Duration] = []
        for voter in view.voters {
            guard let other = groundTruth.nodeIndex(ofVoter: voter), other < links.count else { continue }
            // Compute the time since the node last had contact with this voter, directly or through a third node.
            // Indirect contact counts, because a third node that is connected to both can relay the permit to start
            // tasks.
            let silence =
                links.indices.map {
                    max(self.timeSinceContact(between: node, and: $0), self.timeSinceContact(between: $0, and: other))
                }.min()
                ?? .zero
            if silence <= Self.fence * 1.02 + Self.slack { reachableVoters += 1 }
            silences.append(silence)
        }
        guard reachableVoters < view.majority else { return nil }
        return "it was last in contact with the voters of its view \(view.number) "
            + silences.map { "\($0.milliseconds)" }.joined(separator: ", ") + " ms ago"
    }
}
