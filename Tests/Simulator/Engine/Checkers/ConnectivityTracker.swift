import ApusPrimitives
import ApusViews

/// Who could hear whom, and until when: what a fence may be measured by, whatever the nodes themselves believe (rule R3).
///
/// Looked at often, and when something starts; a pair is in contact if both processes run and nothing is cut between them, in
/// either direction. What begins between two looks counts only if it still lasts at one of them.
///
/// `@unchecked`: only touched by the world's thread.
final class ConnectivityTracker: @unchecked Sendable {
    /// A node starts nothing unless a majority has answered what it sent less than this ago (rule R3).
    static let fence = Duration.seconds(2)
    /// For clocks that run at different speeds, and for the time between two looks.
    static let slack = Duration.milliseconds(250)
    static let interval = Duration.milliseconds(50)

    private let world: World
    /// `from * count + to`: when the two were last in contact.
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
        for a in 0..<nodeCount {
            for b in 0..<nodeCount where a < b && areConnected(a, b) { lastContact[a * nodeCount + b] = now }
        }
    }

    private func areConnected(_ a: Int, _ b: Int) -> Bool {
        [a, b].allSatisfy { world.nodes[$0].isUp && !world.nodes[$0].isPaused }
            && !world.network.isCut(from: a, to: b) && !world.network.isCut(from: b, to: a)
    }

    private func trackNewNodes() {
        let nodes = world.nodes.count
        guard nodes > nodeCount else { return }
        var newLast = Array(repeating: world.now, count: nodes * nodes)
        for a in 0..<nodeCount {
            for b in 0..<nodeCount { newLast[a * nodes + b] = lastContact[a * nodeCount + b] }
        }
        lastContact = newLast
        nodeCount = nodes
    }

    private func timeSinceContact(_ a: Int, _ b: Int) -> Duration {
        a == b || areConnected(a, b) ? .zero : world.now - lastContact[min(a, b) * nodeCount + max(a, b)]
    }

    /// Why a node must not start anything now; nil: it may, as far as can be seen.
    func fencingReason(for node: Int) -> String? {
        guard isEnabled, node < nodeCount, let view = world.nodes[node].inspect({ $0.view }) ?? nil else { return nil }
        var reachableVoters = 0
        var silences: [Duration] = []
        for voter in view.voters {
            guard let other = groundTruth.nodeIndex(named: voter.name), other < nodeCount else { continue }
            // Permits also go by way of a third node (`Detour`), whose ways to both must have been open.
            let silence =
                (0..<nodeCount).map { max(self.timeSinceContact(node, $0), self.timeSinceContact($0, other)) }.min()
                ?? .zero
            if silence <= Self.fence * 1.02 + Self.slack { reachableVoters += 1 }
            silences.append(silence)
        }
        guard reachableVoters < view.majority else { return nil }
        return "it was last in contact with the voters of its view \(view.number) "
            + silences.map { "\($0.milliseconds)" }.joined(separator: ", ") + " ms ago"
    }
}
