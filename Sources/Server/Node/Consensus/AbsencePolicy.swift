import ApusPrimitives
import ApusViews

/// Determines how long a member that this process has never heard from may still appear.
struct AbsencePolicy {
    private let startedAt: Instant
    /// The time at which the view was installed or the process started.
    private var installedAt: Instant
    /// Whether the whole cluster was down when this process started.
    private var wasColdStart = false

    init(startedAt: Instant) {
        self.startedAt = startedAt
        installedAt = startedAt
    }

    mutating func recordViewInstalled(at now: Instant) { installedAt = now }
    mutating func recordColdStart() { wasColdStart = true }

    /// Returns whether a member that gossip has never reported counts as gone. After a cold start, members get longer to
    /// appear.
    func treatsAbsentAsGone(at now: Instant) -> Bool {
        now - installedAt > Limits.absentMemberTimeout && (!wasColdStart || now - startedAt > Limits.coldStartTimeout)
    }

    /// Returns whether this process started, or last installed a view, only recently.
    func isInGracePeriod(at now: Instant) -> Bool { now - max(startedAt, installedAt) < Limits.coldStartTimeout }
}

extension Limits {
    /// How long a member of the view may stay unknown to gossip before it counts as gone.
    static let absentMemberTimeout = Duration.seconds(10)
}
