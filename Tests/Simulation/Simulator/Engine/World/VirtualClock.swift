package import ApusPrimitives

/// The clocks of one machine: a monotonic clock that drifts and starts at a random value, and a wall clock that may
/// have an offset and may jump.
///
/// `@unchecked`: used only on the simulation thread.
package final class VirtualClock: @unchecked Sendable {
    /// The correct wall-clock time at the start of a simulation: 1 January 2026, in microseconds since 1970.
    static let epoch: Int64 = 1_767_225_600_000_000

    /// The maximum initial error of a wall clock, in microseconds. In a simulation without clock drift, wall clocks
    /// start without an error.
    private static let maxOffsetMicroseconds: Int64 = 5_000_000

    private let timeline: Timeline
    private var random: SeededGenerator
    /// The monotonic clock's reading at the true time `base`, in nanoseconds.
    private var local: Int64
    private var base: Int64 = 0
    private var wallOffset: Int64 = 0
    /// The clock's drift in parts per million. A positive drift means that the clock runs fast.
    package private(set) var drift: Int64
    /// The true time at which the machine went to sleep. Nil while the machine is awake.
    private var asleepSince: Instant?
    /// The total time that the machine has slept since it was powered on.
    private var slept = Duration.zero

    init(timeline: Timeline, maxDrift: Double, seed: UInt64) {
        self.timeline = timeline
        random = SeededGenerator(seed: seed)
        let bound = Int64(maxDrift * 1_000_000)
        drift = bound > 0 ? Int64.random(in: -bound...bound, using: &random) : 0
        local = Int64.random(in: 1...1_000_000_000_000_000, using: &random)
        wallOffset =
            bound > 0 ? Int64.random(in: -Self.maxOffsetMicroseconds...Self.maxOffsetMicroseconds, using: &random) : 0
    }

    /// The reading of CLOCK_MONOTONIC.
    package var now: Instant {
        let elapsed = (asleepSince ?? timeline.now).nanoseconds - base
        return Instant(nanoseconds: local + elapsed + accumulatedDrift(overNanoseconds: elapsed))
    }

    /// The reading of CLOCK_BOOTTIME, which keeps advancing while the machine sleeps.
    package var boottime: Instant { now + slept + (asleepSince.map { timeline.now - $0 } ?? .zero) }

    /// The reading of CLOCK_REALTIME.
    package var microsecondsSince1970: UInt64 {
        let elapsed = timeline.now.nanoseconds
        return UInt64(max(0, Self.epoch + (elapsed + accumulatedDrift(overNanoseconds: elapsed)) / 1000 + wallOffset))
    }

    /// Returns the timestamp that a correct wall clock shows at a true time.
    static func trueTimestamp(at instant: Instant) -> Timestamp {
        Timestamp(milliseconds: (epoch + instant.nanoseconds / 1000) / 1000)
    }

    /// The absolute difference between the wall clock and the correct time.
    var wallError: Duration {
        .microseconds(abs(Int64(microsecondsSince1970) - Self.epoch - timeline.now.nanoseconds / 1000))
    }

    private func accumulatedDrift(overNanoseconds nanoseconds: Int64) -> Int64 {
        Self.accumulatedDrift(overNanoseconds: nanoseconds, partsPerMillion: drift)
    }

    private static func accumulatedDrift(overNanoseconds nanoseconds: Int64, partsPerMillion drift: Int64) -> Int64 {
        (1_000_000 as Int64).dividingFullWidth(nanoseconds.multipliedFullWidth(by: drift)).quotient
    }

    /// Returns the true time that passes while this clock advances by `duration`.
    func trueDuration(ofLocalDuration duration: Duration) -> Duration {
        let nanoseconds = duration.nanoseconds
        let product = nanoseconds.multipliedFullWidth(by: 1_000_000)
        return .nanoseconds((1_000_000 + drift).dividingFullWidth(product).quotient)
    }

    /// Moves the wall clock by `duration`, without affecting the monotonic clock.
    package func jumpWallClock(by duration: Duration) { wallOffset += duration.nanoseconds / 1000 }

    /// Changes the clock's rate without making the clock jump.
    /// - Parameter drift: The drift in parts per million. For example, -10,000 is 1% slow.
    package func setDrift(partsPerMillion drift: Int64) {
        let now = now
        base = (asleepSince ?? timeline.now).nanoseconds
        local = now.nanoseconds
        let elapsed = timeline.now.nanoseconds
        wallOffset +=
            (accumulatedDrift(overNanoseconds: elapsed)
                - Self.accumulatedDrift(overNanoseconds: elapsed, partsPerMillion: drift)) / 1000
        self.drift = drift
    }

    /// Restarts the monotonic clock at a random value, as after a power cycle.
    func reboot() {
        asleepSince = nil
        slept = .zero
        base = timeline.now.nanoseconds
        local = Int64.random(in: 1...1_000_000_000_000_000, using: &random)
    }

    func suspendMachine() { asleepSince = timeline.now }

    /// Wakes the machine, and returns how long it slept in true time.
    func resumeMachine() -> Duration {
        guard let since = asleepSince else { return .zero }
        let now = now
        asleepSince = nil
        base = timeline.now.nanoseconds
        local = now.nanoseconds
        slept += timeline.now - since
        return timeline.now - since
    }
}
