import ApusPrimitives

/// Measures the wall time and the CPU time of each event loop iteration (turn). Must be used on the loop's thread.
///
/// Reading the thread's CPU clock takes a system call, so the clock is read only after the turns since the last reading
/// add up to a millisecond. A turn's CPU time can therefore be overstated by up to a millisecond.
struct TurnMeter {
    private(set) var stats = LoopTurnStats()
    /// The start of the current turn, on CLOCK_BOOTTIME. Nil while the loop waits for I/O.
    private var startedAt: Instant?
    /// The thread's CPU time at the last measurement. Waiting for I/O adds no CPU time.
    private var lastCPUTime = Instant.zero
    /// The total duration of the turns since the thread's CPU time was last read.
    private var unmeasuredTime = Duration.zero

    mutating func beginTurn(at boottime: Instant) { startedAt = boottime }

    /// Records the duration of the current turn, if one has begun.
    mutating func endTurn() {
        guard let start = startedAt else { return }
        startedAt = nil
        let wallTime = LoopClock.boottime() - start
        unmeasuredTime += wallTime
        guard unmeasuredTime >= .milliseconds(1) else { return stats.add(wallTime: wallTime, cpuTime: wallTime) }
        let cpuTime = LoopClock.threadCPUTime()
        stats.add(wallTime: wallTime, cpuTime: min(wallTime, cpuTime - lastCPUTime))
        (lastCPUTime, unmeasuredTime) = (cpuTime, .zero)
    }
}
