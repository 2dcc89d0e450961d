import ApusPrimitives

/// How far the clocks of others are ahead of the own one: what is to begin at a time begins by the clock of its owner.
struct ClockSkew {
    /// Zero: as far as anybody can tell, it agrees.
    private var offsets: [NodeName: Duration] = [:]  // Bound: voters.

    /// - Parameters:
    ///   - theirs: what time it was there when it answered.
    ///   - mine: what time it is here now.
    ///   - trip: from the question to the answer: half of that is how old `theirs` is.
    mutating func record(
        _ theirs: Timestamp, from name: NodeName, mine: Timestamp, after trip: Duration, voters: [NodeName]
    ) {
        offsets = offsets.filter { voters.contains($0.key) }
        let difference = theirs.milliseconds.subtractingReportingOverflow(mine.milliseconds)
        let known = Duration.milliseconds(difference.overflow ? 0 : difference.partialValue) + trip / 2
        // Within the trip nobody can tell.
        offsets[name] = known.magnitude > trip + Limits.clockSkewThreshold ? known : .zero
    }

    private var skewed: [NodeName: Duration] { offsets.filter { $0.value != .zero } }

    /// How far the own clock is ahead of most others; nil: it agrees with them.
    var ownSkew: Duration? {
        let sorted = skewed.values.sorted()
        guard sorted.count * 2 > offsets.count else { return nil }
        return .zero - sorted[sorted.count / 2]
    }

    func warning(for name: NodeName) -> String? {
        guard let error = ownSkew else { return nil }
        let others = skewed.keys.sorted()
        // Of two nobody knows which one is wrong: one of them tells.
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
    /// Clocks that differ by more are told of.
    static let clockSkewThreshold = Duration.seconds(2)
}
