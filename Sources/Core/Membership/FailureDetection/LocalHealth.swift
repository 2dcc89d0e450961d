/// An estimate of how likely it is that missed responses are this node's own fault (the local health multiplier of the
/// Lifeguard paper).
///
/// A higher score is worse. The score increases when a probe fails, when members that should have relayed a ping do not
/// respond, when a peer suspects this node, or when the process was paused. The score decreases with every acknowledged
/// probe. Probe periods and timeouts are multiplied by `score + 1`.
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
