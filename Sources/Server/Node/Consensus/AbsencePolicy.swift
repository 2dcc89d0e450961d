import ApusPrimitives
import ApusViews

/// Determines how long to wait for a member that the view lists but that gossip has never reported, before treating it
/// as dead.
struct AbsencePolicy {
    private let startedAt: Instant
    /// The time at which the latest view was installed, or the process start time if no view has been installed.
    private var installedAt: Instant
    /// Whether the whole cluster was down when this process started.
    private var wasColdStart = false

    init(startedAt: Instant) {
        self.startedAt = startedAt
        installedAt = startedAt
    }

    mutating func recordViewInstalled(at now: Instant) { installedAt = now }
    mutating func recordColdStart() { wasColdStart = true }

    /// Returns whether this node has waited long enough to treat a member as dead if gossip has never reported it. The
    /// wait is longer after a restart of the whole cluster.
    func treatsUnseenMembersAsDead(at now: Instant) -> Bool {
        now - installedAt > Limits.absentMemberTimeout && (!wasColdStart || now - startedAt > Limits.coldStartTimeout)
    }

    func isShortlyAfterColdStart(at now: Instant) -> Bool { wasColdStart && now - startedAt < Limits.coldStartTimeout }

    /// Returns whether this process started, or last installed a view, only recently.
    func isInGracePeriod(at now: Instant) -> Bool { now - max(startedAt, installedAt) < Limits.coldStartTimeout }
}

extension Limits {
    /// How long a member of the view may stay unknown to gossip before it counts as gone.
    static let absentMemberTimeout = Duration.seconds(10)
}
