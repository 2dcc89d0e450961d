public import ApusPrimitives

/// How much a node takes, and how soon it will take more.
///
/// Two bounds hold for all ledgers that a node is primary of: on the number of open tasks, and on their bytes. Outcomes have
/// bounds of their own (`Retention`), and so have dead letters. What is above those, since it cannot be let go yet, counts here.
///
/// A client that finds no room is told when to come back: as soon as what is too much will have ended, at the rate of the last
/// `Limits.drainWindow`.
extension TaskOwner {
    /// Room for new tasks.
    public var remainingCapacity: Int {
        return max(0, settings.maxQueued - unfinishedCount - reservedCapacity.count)
    }

    /// About how many more bytes there is room for.
    public var remainingCapacityBytes: Int {
        max(0, settings.maxQueuedBytes - usedCapacityBytes - reservedCapacity.cost)
    }

    /// About how many bytes take what is held.
    public var usedCapacityBytes: Int {
        ledgers.reduce(0) { total, owned in
            total + owned.primary.state.unfinishedCost
                + max(0, owned.primary.state.outcomeCost - settings.retention.outcomeBytes)
                + max(0, owned.primary.state.deadLetterCost - settings.retention.deadLetterBytes)
        }
    }

    /// How many of these tasks, from the first on, there is room for.
    public func countWithinCapacity(_ specs: some Sequence<TaskSpec>) -> Int {
        let remainingCapacity = remainingCapacity
        var bytes = remainingCapacityBytes
        var count = 0
        for spec in specs {
            bytes -= spec.capacityCost
            guard count < remainingCapacity, bytes >= 0 else { break }
            count += 1
        }
        return count
    }

    /// Seconds after which there may be room for the first of these: 1...`Limits.retryAfterSeconds`.
    public func retryAfter(_ specs: some Sequence<TaskSpec>) -> Int {
        guard let first = specs.first(where: { _ in true }), countWithinCapacity(CollectionOfOne(first)) == 0 else {
            return 1
        }
        var excessTasks = Double(remainingCapacity == 0 ? 1 : 0)
        let bytes = first.capacityCost - remainingCapacityBytes
        if bytes > 0 {
            let open = ledgers.reduce(0) { $0 + $1.primary.state.unfinishedCount }
            let cost = ledgers.reduce(0) { $0 + $1.primary.state.unfinishedCost }
            excessTasks = max(excessTasks, Double(bytes) * Double(max(open, 1)) / Double(max(cost, 1)))
        }
        return meters.drain.secondsToDrain(excessTasks)
    }

    /// To be called now and then: how fast tasks end is measured between these calls.
    public mutating func sampleDrainRate(at now: Instant) { meters.sampleDrainRate(at: now) }
}

/// How fast tasks have ended lately.
struct DrainRate: Sendable {
    /// Ascending by time.
    private var samples: [(at: Instant, ended: UInt64)] = []

    mutating func addSample(_ ended: UInt64, at now: Instant) {
        if let last = samples.last, now - last.at < Limits.drainWindow / 10 { return }
        samples.append((now, ended))
        // One that is older stays: the window reaches back to it.
        while samples.count > 2, now - samples[1].at >= Limits.drainWindow { samples.removeFirst() }
    }

    /// Tasks a second; nil: nothing is known yet.
    var perSecond: Double? {
        guard let first = samples.first, let last = samples.last, last.at > first.at else { return nil }
        return Double(last.ended - first.ended) / (last.at - first.at).secondsValue
    }

    /// Nobody is sent away for longer than a bound, since the rate may change at any time.
    func secondsToDrain(_ count: Double) -> Int {
        guard let perSecond else { return 1 }
        guard perSecond > 0 else { return Limits.retryAfterSeconds }
        return Int(min(max((count / perSecond).rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }
}

extension TaskSpec {
    /// About how many bytes a task of this takes as long as it is open.
    var capacityCost: Int { 400 + cost }
}

extension Limits {
    /// How far back the rate is measured at which tasks end.
    public static let drainWindow = Duration.seconds(10)
    /// The longest time after which a client is asked to try again.
    public static let retryAfterSeconds = 60
}
