public import ApusPrimitives

/// Decides when a node with a stalled disk or unusable links asks to be taken out of service, and when it asks to
/// return (`Member.isImpaired`).
///
/// Shared storage stalls many nodes at once, and a handover would then help nobody. The node therefore asks only while
/// a quorum has working disks, and gives its own disk more time if theirs were stalled too.
public struct ImpairmentPolicy: Sendable {
    public enum Condition: Sendable {
        case working
        /// A disk operation is late, but not yet late enough to count as a stall.
        case doubtful
        case failing
    }

    /// The earliest time for a handover. It survives short recoveries, so that a flapping disk reaches it.
    private var handoverAt: Instant?
    private var workingSince: Instant?
    private var lastImpaired: Instant?
    private var wasImpaired = false
    private var probation = Limits.impairmentDelay

    public init() {}

    /// Records the node's condition, and whether the newest view marks the node as impaired.
    public mutating func update(_ condition: Condition, isImpaired: Bool, at now: Instant) {
        workingSince = condition == .working ? workingSince ?? now : nil
        if condition == .failing, handoverAt == nil { handoverAt = now + Limits.impairmentDelay }
        if let workingSince, now - workingSince >= Limits.impairmentDelay { handoverAt = nil }
        if isImpaired, !wasImpaired {
            let isRelapse = lastImpaired.map { now - $0 < Limits.relapseWindow } ?? false
            probation = isRelapse ? min(probation * 2, Limits.longestProbation) : Limits.impairmentDelay
        }
        if isImpaired { lastImpaired = now }
        wasImpaired = isImpaired
    }

    /// Returns whether a failing node should ask for a handover now.
    ///
    /// - Parameters:
    ///   - peers: The conditions of the other voters that have responded.
    ///   - quorum: The number of them that can decide a view.
    public mutating func shouldHandOver(to peers: [Condition], quorum: Int, at now: Instant) -> Bool {
        guard peers.count(where: { $0 == .working }) >= quorum else {
            if peers.contains(.failing) { handoverAt = now + Limits.sharedStallGrace }
            return false
        }
        return handoverAt.map { now >= $0 } ?? false
    }

    public func shouldReturn(at now: Instant) -> Bool { workingSince.map { now - $0 >= probation } ?? false }
}

extension Limits {
    /// How long a node is failing before it hands over its ledgers, and working before it first returns.
    static let impairmentDelay = Duration.seconds(5)
    /// How long a node waits for its disk after the stalled disks of a quorum have recovered.
    static let sharedStallGrace = Duration.seconds(15)
    /// A node that is impaired again within this time must work twice as long before it returns.
    static let relapseWindow = Duration.seconds(600)
    static let longestProbation = Duration.seconds(160)
}
