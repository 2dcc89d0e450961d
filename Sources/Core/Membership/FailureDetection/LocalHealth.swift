/// An estimate of this node's own health (Lifeguard's local health multiplier).
///
/// The score increases when the fault may be local: a probe fails, nacks are missing, a peer suspects this node, or the
/// process was paused. The score decreases with every acknowledged probe. Periods and timeouts are multiplied by `score
/// + 1`.
struct LocalHealth: Hashable, Sendable {
    /// The health score, from 0 (healthy) to `levels - 1` (worst).
    private(set) var score = 0
    let levels: Int

    init(levels: Int) {
        precondition(levels > 0, "Local health needs at least one level.")
        self.levels = levels
    }

    mutating func worsenScore(by points: Int = 1) { score = min(score + points, levels - 1) }
    mutating func improveScore() { score = max(score - 1, 0) }

    func scaledByHealthScore(_ duration: Duration) -> Duration { score == 0 ? duration : duration * (score + 1) }
}
