public import ApusPrimitives

/// The firing times of a schedule, given by a cron expression or a fixed interval.
public enum ScheduleTiming: Hashable, Sendable {
    case cron(CronTimes)
    /// A fixed interval of at least `Limits.scheduleInterval`, counted from a start time.
    case interval(milliseconds: Int64, from: Timestamp)

    /// Returns the first firing after `time`, or nil if there are no more firings.
    public func nextFiring(after time: Timestamp) -> Timestamp? {
        switch self {
        case .cron(let times): return times.nextFiring(after: time)
        case .interval(let milliseconds, let start):
            precondition(milliseconds > 0, "The interval must be positive.")
            guard time >= start else { return start }
            let elapsed = time.milliseconds - start.milliseconds
            return Timestamp(milliseconds: start.milliseconds + (elapsed / milliseconds + 1) * milliseconds)
        }
    }

    /// Returns the last firing in `(earliest, latest]`, or nil if there is none. `nextFiring(after:)` is monotonic, so
    /// a binary search finds the firing in about 40 iterations for any range.
    func lastFiring(after earliest: Timestamp, upTo latest: Timestamp) -> Timestamp? {
        func nextFiringInRange(afterMilliseconds time: Int64) -> Timestamp? {
            nextFiring(after: Timestamp(milliseconds: time)).flatMap { $0 <= latest ? $0 : nil }
        }
        guard var found = nextFiringInRange(afterMilliseconds: earliest.milliseconds) else { return nil }
        var (low, high) = (earliest.milliseconds, latest.milliseconds)
        while high - low > 1 {
            let middle = low + (high - low) / 2
            if let later = nextFiringInRange(afterMilliseconds: middle) {
                found = later
                low = middle
            } else {
                high = middle
            }
        }
        return found
    }
}

extension ScheduleTiming {
    /// Returns the last `Limits.recentFirings` firings in `(earliest, latest]`, in ascending order.
    func recentFirings(after earliest: Timestamp, upTo latest: Timestamp) -> [Timestamp] {
        var found: [Timestamp] = []
        var end = latest
        while found.count < Limits.recentFirings, let last = lastFiring(after: earliest, upTo: end) {
            found.append(last)
            end = Timestamp(milliseconds: last.milliseconds - 1)
        }
        return found.reversed()
    }
}

/// The firings of one schedule that are due now.
public struct DueFirings: Hashable, Sendable {
    /// The due times in ascending order, at most `Limits.firingsAtOnce`.
    public var times: [Timestamp]
    /// The time up to which the schedule has been evaluated. The next evaluation starts after this time.
    public var evaluatedUpTo: Timestamp

    /// Computes the firings of a schedule that are due at `now`.
    ///
    /// - Parameters:
    ///   - last: The `evaluatedUpTo` of the previous evaluation, or the time at which the schedule was created.
    ///   - now: The current time. No firing is due unless `now` is after `last`.
    public init(_ timing: ScheduleTiming, after last: Timestamp, at now: Timestamp, catchUp: CatchUpPolicy) {
        times = []
        evaluatedUpTo = last
        guard now > last else { return }
        let punctual = max(last, Self.missedFiringCutoff(at: now))
        switch catchUp {
        case .none: evaluatedUpTo = punctual
        case .one:
            if let missed = timing.lastFiring(after: last, upTo: punctual) { times.append(missed) }
            evaluatedUpTo = punctual
        case .all: break
        }
        while times.count < Limits.firingsAtOnce {
            guard let next = timing.nextFiring(after: evaluatedUpTo), next <= now else {
                evaluatedUpTo = now
                return
            }
            times.append(next)
            evaluatedUpTo = next
        }
    }

    /// Returns the time at or before which a due firing counts as missed.
    static func missedFiringCutoff(at now: Timestamp) -> Timestamp {
        Timestamp(milliseconds: now.milliseconds - Limits.scheduleGrace - 1)
    }

    /// Returns the delay to add to a firing, from 0 to `jitter` milliseconds. Every node computes the same delay for a
    /// firing, but the delays of different firings and schedules appear random.
    public static func jitterMilliseconds(
        forFiringAt time: Timestamp, scheduleName: String, version: UInt64, maximum jitter: UInt64
    ) -> UInt64 {
        guard jitter > 0 else { return 0 }
        // Seeds the generator from the FNV-1a hash of the schedule name, the version and the firing time.
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        for byte in scheduleName.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01B3 }
        var generator = SeededGenerator(
            seed: hash ^ version &* 0x9E37_79B9_7F4A_7C15 ^ UInt64(bitPattern: time.milliseconds))
        return UInt64.random(in: 0...jitter, using: &generator)
    }
}

extension Limits {
    /// How late a firing can be without counting as missed, in milliseconds.
    public static let scheduleGrace: Int64 = 60_000
    /// The maximum number of firings of one schedule per evaluation. Further firings wait for the next evaluation.
    public static let firingsAtOnce = 100
}

/// Limits how far back a node searches for a schedule's missed firings.
extension ScheduleTiming {
    /// Returns the time after which to search for due firings. The result is `lastEvaluated`, moved forward if
    /// necessary so that:
    ///
    /// - It is at most `Limits.catchUpWindow` before `now`.
    /// - With the catch-up policy `all`, at most `Limits.caughtUpFirings` firings are due after it.
    func catchUpStart(after lastEvaluated: Timestamp, at now: Timestamp, policy: CatchUpPolicy) -> Timestamp {
        let earliest = max(lastEvaluated, Timestamp(milliseconds: now.milliseconds - Limits.catchUpWindow))
        let isLate = now.milliseconds - earliest.milliseconds > Limits.scheduleGrace
        guard policy == .all, isLate, hasMoreFirings(than: Limits.caughtUpFirings, after: earliest, upTo: now) else {
            return earliest
        }
        if case .interval(let milliseconds, _) = self {
            return Timestamp(milliseconds: now.milliseconds - milliseconds * Int64(Limits.caughtUpFirings))
        }
        // The binary search can stop at one second, which is the resolution of cron expressions.
        var (low, high) = (earliest.milliseconds, now.milliseconds)
        while high - low > 1000 {
            let middle = low + (high - low) / 2
            if hasMoreFirings(than: Limits.caughtUpFirings, after: Timestamp(milliseconds: middle), upTo: now) {
                low = middle
            } else {
                high = middle
            }
        }
        return Timestamp(milliseconds: high)
    }

    private func hasMoreFirings(than count: Int, after time: Timestamp, upTo limit: Timestamp) -> Bool {
        var time = time
        for _ in 0...count {
            guard let found = nextFiring(after: time), found <= limit else { return false }
            time = found
        }
        return true
    }
}

extension Limits {
    /// The maximum age of a missed firing that can be caught up, in milliseconds.
    public static let catchUpWindow: Int64 = 7 * 86_400_000
    /// The maximum number of missed firings that one schedule catches up. The most recent firings are chosen.
    public static let caughtUpFirings = 100
}
