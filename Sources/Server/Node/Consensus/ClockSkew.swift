import ApusPrimitives

/// Tracks how far the voters' wall clocks are ahead of this node's clock. Skew matters because a delayed task starts by
/// its owner's clock.
struct ClockSkew {
    /// The offset of each voter's clock. Zero if the clocks agree within the tolerance.
    private var offsets: [NodeName: Duration] = [:]  // Bound: one entry per voter.

    /// Records a clock sample from a voter.
    ///
    /// - Parameters:
    ///   - theirs: The voter's time when it responded.
    ///   - mine: This node's current time.
    ///   - trip: The round-trip time of the request. `theirs` is assumed to be half that old.
    mutating func recordSample(
        peerTime theirs: Timestamp, from name: NodeName, localTime: Timestamp, roundTrip trip: Duration,
        voters: [NodeName]
    ) {
        offsets = offsets.filter { voters.contains($0.key) }
        let difference = theirs.milliseconds.subtractingReportingOverflow(localTime.milliseconds)
        let known = Duration.milliseconds(difference.overflow ? 0 : difference.partialValue) + trip / 2
        // An offset within the round-trip time cannot be measured.
        offsets[name] = known.magnitude > trip + Limits.clockSkewThreshold ? known : .zero
    }

    private var skewed: [NodeName: Duration] { offsets.filter { $0.value != .zero } }

    /// How far this node's clock is ahead of most other clocks, or nil if it agrees with them.
    var ownSkew: Duration? {
        let sorted = skewed.values.sorted()
        guard sorted.count * 2 > offsets.count else { return nil }
        return .zero - sorted[sorted.count / 2]
    }

    func warning(for name: NodeName) -> String? {
        guard let error = ownSkew else { return nil }
        let others = skewed.keys.sorted()
        // With two nodes, either clock may be wrong, so only the node with the lower name warns.
        if offsets.count == 1, let other = others.first, other < name { return nil }
        let size = "\(error.magnitude.components.seconds)s"
        let which =
            offsets.count == 1
            ? "the clocks of \(name) and \(others.map(\.rawValue).joined()) differ by \(size)"
            : "the clock of \(name) is \(size) \(error > .zero ? "ahead of" : "behind") most other nodes"
        return which
            + ", so delayed tasks and schedules may start at the wrong time; enable time synchronization "
            + "(`timedatectl set-ntp true`)"
    }
}

extension Duration {
    fileprivate var magnitude: Duration { self < .zero ? .zero - self : self }
}

extension Limits {
    /// The clock offset above which a warning is raised.
    static let clockSkewThreshold = Duration.seconds(2)
}
