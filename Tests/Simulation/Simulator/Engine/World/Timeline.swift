import ApusEventLoop
package import ApusPrimitives
import Glibc

/// The virtual clock of a world and its queue of future events. Events run on one thread in time order, and events due
/// at the same instant run in the order in which they were scheduled.
///
/// An event belongs either to a process or to the world. The events of a paused process are parked until the process
/// resumes, and the events of a dead process are dropped.
///
/// `@unchecked`: used only on the thread that created it, which `assertOnSimulationThread` checks wherever a job is
/// enqueued.
package final class Timeline: @unchecked Sendable {
    package private(set) var now = Instant.zero
    package var trace: Trace
    package private(set) var eventCount: UInt64 = 0
    package var afterEvent: (() -> Void)?

    /// The random generator for the scheduling decisions of processes, such as yields.
    var random: SeededGenerator
    private let yieldThreshold: UInt64
    private let thread = pthread_self()
    private var heap = TimerHeap()
    private var isRunning = false
    /// The process whose code is running. Nil while the simulator's own code runs.
    private(set) var current: VirtualProcess?
    private(set) var isOnLoop = false
    /// Exited processes, retained because jobs may still refer to their executors. Each uses a few hundred bytes.
    private var deadProcesses: [VirtualProcess] = []

    init(seed: UInt64, trace: TraceOutput, yieldChance: Double) {
        random = SeededGenerator(seed: seed)
        self.trace = Trace(trace)
        yieldThreshold = yieldChance >= 1 ? .max : UInt64(max(0, yieldChance) * 0x1p64)
        GlobalPoolGuard.install()
        SliceMeter.install()
    }

    func assertOnSimulationThread() {
        precondition(
            pthread_equal(pthread_self(), thread) != 0,
            "A simulated node's job was enqueued from another thread: a task has escaped to the global pool.")
    }

    // MARK: Scheduling

    /// Schedules an event that belongs to no process, such as a client action, a fault or a network change.
    @discardableResult
    package func schedule(after delay: Duration, _ action: @escaping () -> Void) -> VirtualTimer {
        schedule(.world, for: nil, at: now + max(delay, .zero), action)
    }

    @discardableResult
    func schedule(
        _ kind: Trace.Kind, for process: VirtualProcess?, node: Int = -1, at due: Instant, detail: UInt64 = 0,
        _ action: @escaping () -> Void
    ) -> VirtualTimer {
        let timer = VirtualTimer(kind, process, node: node, due: max(due, now), detail: detail, timeline: self, action)
        heap.push(timer, due: timer.due)
        return timer
    }

    /// Enqueues a timer again after its `due` time was changed.
    func reschedule(_ timer: VirtualTimer) { heap.push(timer, due: timer.due) }

    func countCancelledTimer() { heap.countCancelledTimer() }

    // MARK: Running

    /// Dispatches events until `condition` holds or no event is due by `limit`.
    /// - Returns: Whether the condition held. If not, the clock has advanced to `limit`.
    @discardableResult
    func run(until limit: Instant, stoppingWhen condition: () -> Bool) -> Bool {
        assertOnSimulationThread()
        precondition(!isRunning, "`World.run` must not be called from inside an event.")
        isRunning = true
        GlobalPoolGuard.enterSimulation()
        defer {
            isRunning = false
            GlobalPoolGuard.leaveSimulation()
        }
        if condition() { return true }
        while let timer = heap.pop(dueBy: limit) {
            now = timer.due
            dispatch(timer)
            if condition() { return true }
        }
        now = max(now, limit)
        return false
    }

    private func dispatch(_ timer: VirtualTimer) {
        guard let process = timer.process else {
            guard let action = timer.takeAction() else { return }
            recordEvent(timer, node: timer.node)
            action()
            afterEvent?()
            return
        }
        guard process.admitEvent(timer), let action = timer.takeAction() else { return }
        recordEvent(timer, node: process.index)
        process.runEvent(timer.kind, action)
        afterEvent?()
    }

    private func recordEvent(_ timer: VirtualTimer, node: Int) {
        eventCount += 1
        trace.recordEvent(timer.kind, node: node, at: now, detail: timer.detail)
    }

    /// Runs `body` synchronously as code of `process`.
    func runInProcess<Value>(_ process: VirtualProcess?, isOnLoop: Bool, _ body: () throws -> Value) rethrows -> Value {
        let outer = (current, self.isOnLoop)
        current = process
        self.isOnLoop = isOnLoop
        defer { (current, self.isOnLoop) = outer }
        return try body()
    }

    /// The greatest number of ledger tasks that any event loop visited in one slice, and the index of that node.
    private(set) var longestSlice = (tasks: 0, node: 0)

    func recordSliceLength(taskCount count: Int, onNode node: Int) {
        if count > longestSlice.tasks { longestSlice = (count, node) }
    }

    func shouldYield() -> Bool { random.next() < yieldThreshold }

    /// Removes and returns the pending events of a process, in time order.
    func removeEvents(of process: VirtualProcess) -> [VirtualTimer] {
        heap.removeAll { $0.process === process }.sorted { $0.due < $1.due }
    }

    /// Drops the pending events of a dead process, and retains the process for the jobs that still refer to it.
    func retireProcess(_ process: VirtualProcess) {
        withExtendedLifetime(removeEvents(of: process)) {}
        deadProcesses.append(process)
    }

    /// Drops all pending events, which ends the simulation.
    func removeAllEvents() {
        let dropped = heap.removeAll { _ in true }
        withExtendedLifetime(dropped) {}
        afterEvent = nil
    }
}
