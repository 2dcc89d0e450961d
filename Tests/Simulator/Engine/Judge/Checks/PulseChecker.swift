import ApusPrimitives
import ApusService

/// Judges what those are told who watch the cluster.
///
/// - What a node has counted never falls while its process lives: a page makes its rates of the differences.
/// - The parts are the whole: slots, ledgers and queues.
/// - A takeover that was told stays as it was, and its first start stays the first.
/// - The past has each second once, and no more in it than was counted.
struct PulseChecker {
    private struct Told {
        var pulse: NodePulse
        var at: Instant
    }

    private struct Turn: Hashable {
        var ledger: LedgerID
        var term: Term
        var to: NodeID
    }

    /// The last answer of each process.
    private var told: [NodeID: Told] = [:]
    private var takeovers: [Turn: Takeover] = [:]
    private(set) var pulses = 0

    /// - Parameters:
    ///   - past: asked for before the pulse.
    ///   - asked: when the pulse was.
    mutating func problem(of pulse: ClusterPulse, past: ClusterHistory, asked: Instant, at now: Instant) -> String? {
        for (name, node) in pulse.nodes.sorted(by: { $0.key < $1.key }) {
            pulses += 1
            if let problem = problem(of: node, asked: asked) ?? problem(of: past.nodes[name] ?? [], node) {
                return "\(name) \(problem)"
            }
            told[node.node] = Told(pulse: node, at: now)
        }
        return nil
    }

    private mutating func problem(of node: NodePulse, asked: Instant) -> String? {
        // Answers may overtake each other.
        if let before = told[node.node], before.at <= asked {
            let counts: [(String, KeyPath<NodePulse, UInt64>)] = [
                ("accepted", \.accepted), ("completed", \.completed), ("failed", \.failed),
            ]
            for (name, count) in counts where node[keyPath: count] < before.pulse[keyPath: count] {
                return "has \(name) \(node[keyPath: count]) tasks, and before \(before.pulse[keyPath: count])"
            }
        }
        let running = node.running.reduce(0) { $0 + $1.count }
        if running > node.slots { return "runs \(running) tasks in \(node.slots) slots" }
        let open = node.ledgers.reduce(0) { $0 + $1.open }
        if open != node.load.open { return "has \(node.load.open) open tasks, and \(open) in its ledgers" }
        // Also those count as ready there that their queue holds back.
        let shown = node.queues.reduce(0) { $0 + $1.ready + $1.running }
        if shown > node.load.open { return "has \(node.load.open) open tasks, and \(shown) in its queues" }
        for takeover in node.takeovers {
            let turn = Turn(ledger: takeover.ledger, term: takeover.term, to: node.node)
            defer { takeovers[turn] = takeover }
            guard let before = takeovers[turn] else { continue }
            if before.recovered != takeover.recovered || before.from != takeover.from || before.at != takeover.at {
                return "tells another story of \(takeover.ledger) in \(takeover.term)"
            }
            if let start = before.course?.firstStart, start != takeover.course?.firstStart {
                return "tells another first start of \(takeover.ledger) in \(takeover.term)"
            }
        }
        return nil
    }

    private func problem(of past: [NodeMoment], _ node: NodePulse) -> String? {
        for (earlier, later) in zip(past, past.dropFirst()) where earlier.second >= later.second {
            return "tells of second \(later.second) after \(earlier.second)"
        }
        let completed = past.reduce(0) { $0 + UInt64($1.completed) }
        // Who is gone and comes back has counted anew.
        guard completed > node.completed else { return nil }
        return "has completed \(completed) tasks in the last minutes, and \(node.completed) in all"
    }
}
