/// Decides how many tasks a worker leases beyond its free slots, and holds them until a slot is free.
///
/// The number doubles whenever it was used in full. If prefetched tasks do not start within `holdTime`, the worker
/// returns them and pauses prefetching, longer each time, because returning tasks costs more than prefetching saves.
struct Prefetcher {
    static let holdTime = Duration.milliseconds(25)
    /// The expected run time of all tasks that one request prefetches. It is far below `holdTime`, so a busy machine
    /// rarely exceeds that.
    private static let runTime = Duration.milliseconds(8)
    private static let counts = 4...90
    private static let pauses = Duration.milliseconds(250)...Duration.seconds(60)

    private var waiting: ArraySlice<GrantedLease> = []
    /// The number of tasks that the last response prefetched.
    private var receivedCount = 0
    private var limit = counts.lowerBound
    private var pause = pauses.lowerBound
    private var pausedUntil: ContinuousClock.Instant?
    /// An estimate of the median run time, by task type.
    private var durations: [String: Duration] = [:]  // Bound: one entry per handler.
    /// The types of the attempts that have finished since the last request, and the slowest estimate before that.
    private var latestTypes: Set<String> = []  // Bound: one entry per handler.
    private var slowest: Duration?

    var isHoldingTasks: Bool { !waiting.isEmpty }

    /// Returns the number of tasks to prefetch with the next request.
    mutating func nextCount() -> Int {
        slowest = latestTypes.compactMap { durations[$0] }.max() ?? slowest
        latestTypes = []
        guard let slowest, pausedUntil.map({ $0 <= .now }) ?? true else { return 0 }
        return Int(min(Double(limit), Self.runTime / max(slowest, .nanoseconds(1))))
    }

    mutating func recordRun(ofType type: String, duration: Duration) {
        // Fixed steps, so that one descheduled run barely moves the estimate.
        let estimate = durations[type] ?? duration
        durations[type] = estimate * (duration > estimate ? 1.2 : 0.8)
        latestTypes.insert(type)
    }

    mutating func hold(_ leases: [GrantedLease]) {
        (waiting, receivedCount) = (leases[...], leases.count)
    }

    mutating func takeNext() -> GrantedLease? { waiting.popFirst() }

    /// Ends the hold time, and returns the leases of the tasks that have not started.
    mutating func takeUnstarted() -> [String] {
        defer { hold([]) }
        if isHoldingTasks {
            (limit, pausedUntil) = (Self.counts.lowerBound, .now + pause)
            pause = min(Self.pauses.upperBound, pause * 2)
        } else if receivedCount > 0 {
            limit = min(Self.counts.upperBound, max(limit, 2 * receivedCount))
            pause = max(Self.pauses.lowerBound, pause * 0.9)
        }
        return waiting.map(\.lease)
    }
}
