import ApusPrimitives

/// Tracks the offsets between the voters' wall clocks and this node's clock. Skew matters because the clock of the node
/// that owns a delayed task determines when the task starts.
struct ClockSkew {
    /// The offset of each voter's clock. Zero if the clocks agree within the tolerance.
    private var offsets: [NodeName: Duration] = [:]  // Bound: at most one entry per voter.

    /// Records a clock sample from a voter.
    ///
    /// - Parameters:
    ///   - peerTime: The voter's time when it responded.
    ///   - localTime: This node's current time.
    ///   - roundTrip: The round-trip time of the request. The response is assumed to have taken half of this time.
    mutating func recordSample(
        peerTime: Timestamp, from name: NodeName, localTime: Timestamp, roundTrip: Duration,
        voters: [NodeName]
    ) {
        offsets = offsets.filter { voters.contains($0.key) }
        let difference = peerTime.milliseconds.subtractingReportingOverflow(localTime.milliseconds)
        let known = Duration.milliseconds(difference.overflow ? 0 : difference.partialValue) + roundTrip / 2
        // Treat a small offset as zero, because the measurement error can be as large as the round-trip time.
        offsets[name] = known.magnitude > roundTrip + Limits.clockSkewThreshold ? known : .zero
    }

    private var skewed: [NodeName: Duration] { offsets.filter { $0.value != .zero } }

    /// How far this node's clock is ahead of most voters' clocks; negative if it is behind. Nil if it agrees with at
    /// least half of them.
    var ownSkew: Duration? {
        let sorted = skewed.values.indexSorted()
        guard sorted.count * 2 > offsets.count else { return nil }
        return .zero - sorted[sorted.count / 2]
    }

    func skewWarning(forLocalNode name: NodeName) -> String? {
        guard let error = ownSkew else { return nil }
        let others = skewed.keys.indexSorted()
        // With only two nodes, either clock may be the wrong one. To avoid a duplicate warning, only the node whose
        // name sorts first reports the skew.
        if offsets.count == 1, let other = others.first, other < name { return nil }
        let size = "\(error.magnitude.components.seconds)s"
        let which =
            offsets.count == 1
            ? "the clocks of \(name) and \(others.map(\.rawValue).joined()) differ by \(size)"
            : "the clock of \(name) is \(size) \(error > .zero ? "ahead of" : "behind") most other nodes"
        return which
            + ", so scheduled tasks and cron schedules may start at the wrong time; enable time synchronization "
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
