import ApusPrimitives
import ApusViews

/// Tracks when each pair of nodes could last communicate. The checkers use these times to verify, independently of the
/// nodes' own state, that a node without a quorum stops starting tasks (rule R3).
///
/// Connectivity is sampled periodically and just before it changes. Two nodes are connected if both processes are
/// running and the network is not cut in either direction. A connection that begins and ends between two samples is not
/// seen.
///
/// `@unchecked`: used only on the simulation thread.
final class ConnectivityTracker: @unchecked Sendable {
    /// The lifetime of a node's permit to start tasks (rule R3). The lifetime is measured from the time at which the
    /// node sent a request that a quorum then acknowledged.
    static let fence = Duration.seconds(2)
    /// Tolerance for clock drift and for the interval between two samples.
    static let slack = Duration.milliseconds(250)
    static let interval = Duration.milliseconds(50)

    private let world: World
    /// The time at which each pair of nodes was last connected, at index `a * nodeCount + b` with `a < b`.
    private var lastContact: [Instant] = []
    private var nodeCount = 0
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
        let now = world.now
        for firstNode in 0..<nodeCount {
            for secondNode in 0..<nodeCount where firstNode < secondNode && isNodeConnected(firstNode, to: secondNode) {
                lastContact[firstNode * nodeCount + secondNode] = now
            }
        }
    }

    private func isNodeConnected(_ firstNode: Int, to secondNode: Int) -> Bool {
        [firstNode, secondNode].allSatisfy { world.nodes[$0].isUp && !world.nodes[$0].isPaused }
            && !world.network.isCut(from: firstNode, to: secondNode)
            && !world.network.isCut(from: secondNode, to: firstNode)
    }

    private func trackNewNodes() {
        let nodes = world.nodes.count
        guard nodes > nodeCount else { return }
        var newLast = Array(repeating: world.now, count: nodes * nodes)
        for firstNode in 0..<nodeCount {
            for secondNode in 0..<nodeCount {
                newLast[firstNode * nodes + secondNode] = lastContact[firstNode * nodeCount + secondNode]
            }
        }
        lastContact = newLast
        nodeCount = nodes
    }

    private func timeSinceContact(between firstNode: Int, and secondNode: Int) -> Duration {
        firstNode == secondNode || isNodeConnected(firstNode, to: secondNode)
            ? .zero : world.now - lastContact[min(firstNode, secondNode) * nodeCount + max(firstNode, secondNode)]
    }

    /// Returns why the node must not start tasks now, or nil if the node was in contact with a quorum recently enough
    /// to start tasks.
    func reasonToForbidStarts(onNode node: Int) -> String? {
        guard isEnabled, node < nodeCount, let view = world.nodes[node].inspect({ $0.view }) ?? nil else { return nil }
        var reachableVoters = 0
        var silences: [Duration] = []
        for voter in view.voters {
            guard let other = groundTruth.nodeIndex(ofVoter: voter), other < nodeCount else { continue }
            // Compute the time since the node last had contact with this voter, directly or through a third node.
            // Indirect contact counts, because a third node that is connected to both can relay the permit to start
            // tasks.
            let silence =
                (0..<nodeCount).map {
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
