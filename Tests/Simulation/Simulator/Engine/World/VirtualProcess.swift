import ApusEventLoop
import ApusPrimitives

package enum PauseKind: Equatable, Sendable {
    /// The process is stopped by SIGSTOP, and all clocks keep running.
    case stopped
    /// The machine sleeps: CLOCK_MONOTONIC stops, and CLOCK_BOOTTIME keeps running.
    case asleep
}

/// One simulated process, with the event loop for its actors and the thread pool for its handlers. This is the
/// simulator's `Scheduler`.
///
/// The loop runs jobs in the order in which they were enqueued. Between two jobs, the loop may yield for some
/// microseconds, with the probability `WorldSettings.yieldChance`. Events that arrive during a yield are queued behind
/// the waiting jobs, but timers run first, as on the libuv loop.
///
/// A Swift task that starts or resumes either runs in job order, or is randomly delayed by up to 21 microseconds, like
/// a task that returns from the pool. A task hops between its actors and the pool immediately, without going through
/// the queue. Determinism requires this: the optimizer removes hops to an executor on which the task does nothing, so
/// queued hops would make release and debug builds behave differently.
///
/// Work takes virtual time: each ledger task that a job visits (`IterationCounter`) costs `visitCost`. The loop is
/// blocked for that time, like a real loop, so events queue up and timers fire late.
///
/// - alive -> paused -> alive: events are parked during the pause. On resume, the pause observer is notified first.
/// - alive or paused -> dying: the process has no more visible effects. Its jobs still run immediately, so that its
///   Swift tasks finish and free their memory.
/// - dying -> dead: any further jobs and events are dropped.
///
/// `@unchecked`: used only on the simulation thread.
final class VirtualProcess: Scheduler, @unchecked Sendable {
    enum State { case alive, paused, dying, dead }

    enum ExecutorKind { case actor, loopTask, pool }

    private typealias Job = VirtualJobQueue.Job

    private struct Executors {
        let actor = VirtualSerialExecutor()
        let loopTask = VirtualLoopTaskExecutor()
        let pool = VirtualPoolExecutor()
    }

    /// The events that arrived while the process was paused, in order.
    private struct ParkedEvents {
        private var events: [VirtualTimer] = []
        /// The number of parked datagrams, which is limited by the size of the socket's receive buffer.
        private(set) var datagramCount = 0

        mutating func add(_ event: VirtualTimer) { events.append(event) }

        mutating func addInput(_ event: VirtualTimer) {
            add(event)
            if event.kind == .datagram { datagramCount += 1 }
        }

        mutating func takeAll() -> [VirtualTimer] {
            defer { self = ParkedEvents() }
            return events
        }
    }

    /// Tracks the virtual time for which work blocks the event loop.
    private struct LoopLoad {
        private let visitCost: Duration
        /// The true time until which the loop is blocked.
        private(set) var busyUntil = Instant.zero
        private var overrun: Duration?

        init(visitCost: Duration) { self.visitCost = visitCost }

        /// Blocks the loop for `visitCost` per visited task, and records an overrun if that time exceeds
        /// `overrunThreshold`. Returns false without blocking if `visitCost` is zero.
        mutating func blockIfWorkTakesTime(visitedTaskCount: Int, at now: Instant, overrunThreshold: Duration?) -> Bool
        {
            guard visitCost > .zero else { return false }
            let length = visitCost * visitedTaskCount
            busyUntil = max(busyUntil, now) + length
            if let overrunThreshold, length > overrunThreshold { overrun = length }
            return true
        }

        /// Removes and returns the duration of the last job that blocked the loop for longer than the threshold. Nil if
        /// there is none to report.
        mutating func takeOverrun() -> Duration? { overrun.take() }
    }

    /// The maximum number of jobs in one turn. Exceeding the limit indicates a livelock.
    static let spinLimit = 5_000_000
    /// The maximum number of jobs that a dying process may still run.
    static let maxDyingJobs = 1_000_000
    static let maxDyingTimers = 10_000
    /// How far the clock of a dying process jumps forward, so that every deadline has passed.
    private static let dyingClockJump = Duration.seconds(1_000_000)

    let timeline: Timeline
    let clock: VirtualClock
    /// The index of the process's node, for the trace.
    let index: Int
    private(set) var state = State.alive
    private var queue = VirtualJobQueue()
    /// The address of the runtime job of the Swift task that is running, or 0 if none is running. The address serves as
    /// the task's identity. If the task switches executors, `hop` holds the executor on which it continues.
    private var running: UInt = 0
    private var hop: (job: UnownedJob, place: ExecutorKind)?
    /// Whether the loop has yielded, and has an event scheduled to continue.
    private var isYielding = false
    private var parked = ParkedEvents()
    private var pausedAt: (true: Instant, kind: PauseKind)?
    /// The total time that the machine has slept since the process started.
    private(set) var suspendedFor = Duration.zero
    private var pauseObserver: (threshold: Duration, report: @Sendable (Duration) -> Void)?
    private(set) var lastTurn: Instant
    private var blocking: LoopLoad
    private let jitterSeed: UInt64
    var random: SeededGenerator
    /// The timers of a dying process, which `drainJobs` fires immediately.
    private var timersToDrain: [VirtualTimer] = []
    let sleepers = SleeperTable()
    private let executors = Executors()

    init(timeline: Timeline, clock: VirtualClock, index: Int, visitCost: Duration = .zero, seed: UInt64) {
        self.timeline = timeline
        blocking = LoopLoad(visitCost: visitCost)
        self.clock = clock
        self.index = index
        random = SeededGenerator(seed: seed)
        jitterSeed = random.next()
        lastTurn = clock.now
        executors.actor.process = self
        executors.loopTask.process = self
        executors.pool.process = self
    }

    /// The number of jobs that never ran because the process was dead. Their Swift tasks never finish.
    var lostJobs: Int { queue.droppedCount }
    /// The number of datagrams that wait for the paused process.
    var parkedDatagrams: Int { parked.datagramCount }

    // MARK: Scheduler

    var serialExecutor: UnownedSerialExecutor { executors.actor.asUnownedSerialExecutor() }
    var taskExecutor: any TaskExecutor { executors.loopTask }
    /// The executor for handlers and for client calls.
    var poolExecutor: any TaskExecutor { executors.pool }
    var now: Instant { state == .dying ? clock.now + Self.dyingClockJump : clock.now }
    var boottime: Instant { state == .dying ? clock.boottime + Self.dyingClockJump : clock.boottime }
    var microsecondsSince1970: UInt64 { clock.microsecondsSince1970 }
    /// Jobs take no virtual time, so the load is an input of the simulation.
    var load = 0.0

    func execute(_ job: @escaping @Sendable () -> Void) { enqueue(.action(job)) }

    func execute(in phase: TurnPhase, _ job: @escaping () -> Void) {
        assertOnLoop()
        guard isAlive else { return enqueue(.action(job)) }
        queue.addTurnEndJob(job, to: phase, at: timeline.now)
    }

    /// Enqueues a job like `execute`, for closures that stay on the simulation thread and need not be `Sendable`.
    func enqueueOnSimulationThread(_ job: @escaping () -> Void) { enqueue(.action(job)) }

    /// Schedules a timer at the first whole millisecond of the process's clock after `delay`, plus up to 0.6 ms of
    /// jitter. All timers of one millisecond get the same jitter, so that they keep their order.
    func schedule(after delay: Duration, _ action: @escaping () -> Void) -> any ScheduledAction {
        assertOnLoop()
        return schedule(.timer, after: delay, action)
    }

    /// Schedules a timer like `schedule(after:_:)`, but may be called from outside the loop, to simulate other threads
    /// of the process.
    func schedule(
        _ kind: Trace.Kind, after delay: Duration, _ action: @escaping () -> Void
    ) -> VirtualTimer {
        guard delay > .zero, state == .alive || state == .paused else {
            let timer = VirtualTimer(kind, self, due: timeline.now, detail: 0, timeline: timeline, action)
            switch state {
            case .alive, .paused: execute { timer.takeAction()?() }
            case .dying: timersToDrain.append(timer)
            case .dead: _ = timer.takeAction()
            }
            return timer
        }
        let now = clock.now
        let due = (now + min(delay, .seconds(1_000_000_000))).nanoseconds
        let tick = due / 1_000_000 + (due % 1_000_000 == 0 ? 0 : 1)
        var mixed = (UInt64(bitPattern: tick) ^ jitterSeed) &* 0x9E37_79B9_7F4A_7C15
        mixed ^= mixed >> 32
        let jitter = Int64(mixed % 600_000)
        let wait = clock.trueDuration(ofLocalDuration: .nanoseconds(tick * 1_000_000 + jitter - now.nanoseconds))
        let timer = timeline.schedule(kind, for: self, at: timeline.now + wait, action)
        timer.suspendedFor = suspendedFor
        return timer
    }

    func observePauses(longerThan threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) {
        pauseObserver = (threshold, report)
    }

    /// Whether the process's actions still have visible effects. True for a paused process.
    var isAlive: Bool { state == .alive || state == .paused }

    var isCurrent: Bool { timeline.isOnLoop && timeline.current === self }

    // MARK: Jobs

    func enqueue(_ job: UnownedJob, on place: ExecutorKind) {
        timeline.assertOnSimulationThread()
        if running != 0, Self.jobAddress(of: job) == running {
            hop = (job, place)
        } else if isAlive, timeline.random.next() & 1 == 0 {
            let delay = Duration.nanoseconds(Int64(1000 + timeline.random.next() % 20_000))
            timeline.schedule(.pool, for: self, at: timeline.now + delay) { [self] in run(job, on: place) }
        } else {
            enqueue(.task(job, place))
        }
    }

    /// Returns the job's address, which identifies its Swift task because the runtime reuses one job for each task.
    private static func jobAddress(of job: UnownedJob) -> UInt { unsafeBitCast(job, to: UInt.self) }

    private func enqueue(_ job: Job) {
        timeline.assertOnSimulationThread()
        guard state != .dead else { return queue.recordDroppedJob() }
        queue.append(job)
        // If the job comes from outside the process, such as a client call or the node's startup, schedule an event
        // that makes the event loop run the job.
        if timeline.current !== self { yield(forNanoseconds: 1000) }
    }

    private func run(_ job: Job) {
        switch job {
        case .task(let job, let place): run(job, on: place)
        case .action(let action): action()
        case .turnEnd(let phase): for job in queue.takeTurnEndJobs(of: phase) { job() }
        }
    }

    /// Runs a Swift task, following its hops between executors, until the task finishes or suspends.
    private func run(_ job: UnownedJob, on place: ExecutorKind) {
        var next: (job: UnownedJob, place: ExecutorKind)? = (job, place)
        running = Self.jobAddress(of: job)
        while let (job, place) = next {
            timeline.runInProcess(self, isOnLoop: place != .pool) {
                switch place {
                case .actor: job.runSynchronously(on: serialExecutor)
                case .loopTask: job.runSynchronously(on: executors.loopTask.asUnownedTaskExecutor())
                case .pool: job.runSynchronously(on: executors.pool.asUnownedTaskExecutor())
                }
            }
            next = hop
            hop = nil
        }
        running = 0
    }

    // MARK: Events

    /// Delivers input to the process from an event that does not belong to the process. The input is parked if the
    /// process is paused, and dropped if the process has exited.
    func deliverInput(_ kind: Trace.Kind, _ action: @escaping () -> Void) {
        switch state {
        case .alive: runEvent(kind, action)
        case .paused:
            parked.addInput(VirtualTimer(kind, self, due: timeline.now, detail: 0, timeline: timeline, action))
        case .dying, .dead: break
        }
    }

    /// Returns true if the event can run now. Otherwise returns false, after parking the event if the process is
    /// paused, or rescheduling it if it is a delayed timer. Events of an exited process are dropped.
    func admitEvent(_ timer: VirtualTimer) -> Bool {
        switch state {
        case .dead, .dying: return false
        case .paused:
            parked.add(timer)
            return false
        case .alive: break
        }
        if timer.kind == .timer, isBusy {
            timer.due = blocking.busyUntil
            timeline.reschedule(timer)
            return false
        }
        if timer.kind == .timer, timer.suspendedFor < suspendedFor {
            timer.due = timeline.now + (suspendedFor - timer.suspendedFor)
            timer.suspendedFor = suspendedFor
            timeline.reschedule(timer)
            return false
        }
        return true
    }

    /// Runs an event on the process's loop, and then runs the queued jobs unless the loop is yielding.
    func runEvent(_ kind: Trace.Kind, _ action: @escaping () -> Void) {
        switch kind {
        case .slice:
            isYielding = false
            if isBusy { return yield(forNanoseconds: (blocking.busyUntil - timeline.now).nanoseconds) }
            reportLoopStall()
        case .timer:
            runAndChargeVisitCost { timeline.runInProcess(self, isOnLoop: true, action) }
        default:
            if isYielding {
                queue.append(.action(action))
            } else {
                runAndChargeVisitCost { timeline.runInProcess(self, isOnLoop: true, action) }
            }
        }
        if !isYielding { runTurn() }
    }

    private var isBusy: Bool { blocking.busyUntil > timeline.now }

    /// Runs `work` on the loop, and then blocks the loop for `visitCost` per ledger task that the work visited.
    private func runAndChargeVisitCost(_ work: () -> Void) {
        _ = SliceMeter.takeVisitedTaskCount()
        work()
        let visits = SliceMeter.takeVisitedTaskCount()
        guard visits > 0, isAlive else { return }
        timeline.recordSliceLength(taskCount: visits, onNode: index)
        guard
            blocking.blockIfWorkTakesTime(
                visitedTaskCount: visits, at: timeline.now, overrunThreshold: pauseObserver?.threshold)
        else { return }
        yield(forNanoseconds: (blocking.busyUntil - timeline.now).nanoseconds)
    }

    private func reportLoopStall() {
        guard let length = blocking.takeOverrun(), let pauseObserver else { return }
        timeline.runInProcess(self, isOnLoop: true) { pauseObserver.report(length) }
    }

    private func runTurn() {
        lastTurn = clock.now
        queue.enqueueDueTurnEndPhases(at: timeline.now)
        guard !queue.isEmpty else { return }
        var jobCount = 0
        timeline.runInProcess(self, isOnLoop: true) {
            while let job = queue.takeNext() {
                jobCount += 1
                runAndChargeVisitCost { run(job) }
                if isYielding { break }
                queue.enqueueDueTurnEndPhases(at: timeline.now)
                precondition(
                    jobCount < Self.spinLimit, "Node \(index) is in a livelock: its jobs keep enqueuing more jobs.")
                if !queue.isEmpty, timeline.shouldYield() {
                    yield(forNanoseconds: Int64(1000 + timeline.random.next() % 30_000))
                    break
                }
            }
        }
        timeline.trace.mixIntoHash(UInt64(jobCount))
        queue.compact()
    }

    private func yield(forNanoseconds nanoseconds: Int64) {
        guard !isYielding, state == .alive || state == .paused else { return }
        isYielding = true
        timeline.schedule(.slice, for: self, at: timeline.now + .nanoseconds(nanoseconds)) {}
    }

    // MARK: Pauses

    func pause(_ kind: PauseKind) {
        guard state == .alive else { return }
        state = .paused
        pausedAt = (timeline.now, kind)
        if kind == .asleep { clock.suspendMachine() }
        timeline.trace.recordEvent(.pause, node: index, at: timeline.now)
    }

    func resume() {
        guard state == .paused, let (since, kind) = pausedAt else { return }
        state = .alive
        pausedAt = nil
        timeline.trace.recordEvent(.resume, node: index, at: timeline.now)
        let length = timeline.now - since
        if kind == .asleep { suspendedFor += clock.resumeMachine() }
        // Report a pause that is up to 100 ms longer than the actual pause. A real node measures the pause from its
        // event loop's last heartbeat, which came before the pause began.
        let gap = length + .nanoseconds(Int64(timeline.random.next() % 100_000_000))
        if let pauseObserver, gap > pauseObserver.threshold {
            timeline.runInProcess(self, isOnLoop: true) { pauseObserver.report(gap) }
        }
        let waiting = parked.takeAll()
        // A real loop may run timers before pending input, or run everything in order, so simulate both cases.
        let timersFirst = timeline.random.next() & 1 == 0
        if timersFirst {
            for timer in waiting where timer.kind == .timer {
                rescheduleParkedEvent(timer, pauseKind: kind, pausedAt: since)
            }
            for timer in waiting where timer.kind != .timer {
                rescheduleParkedEvent(timer, pauseKind: kind, pausedAt: since)
            }
        } else {
            for timer in waiting { rescheduleParkedEvent(timer, pauseKind: kind, pausedAt: since) }
        }
        yield(forNanoseconds: 1000)
    }

    private func rescheduleParkedEvent(_ timer: VirtualTimer, pauseKind kind: PauseKind, pausedAt since: Instant) {
        guard timer.isPending else { return }
        if timer.kind == .timer, kind == .asleep {
            // The timer keeps the time that it had left when the machine went to sleep.
            timer.due = timeline.now + max(timer.due - since, .zero)
            timer.suspendedFor = suspendedFor
        } else {
            timer.due = timeline.now
        }
        timeline.reschedule(timer)
    }

    // MARK: Exit

    /// Ends all visible effects of the process, and queues its pending work for `drainJobs`. The caller must detach the
    /// process's disk, network and registry, which fail its pending requests.
    func markDying() {
        guard state == .alive || state == .paused else { return }
        if case (_, .asleep)? = pausedAt { _ = clock.resumeMachine() }
        pausedAt = nil
        state = .dying
        pauseObserver = nil
        let waiting = timeline.removeEvents(of: self) + parked.takeAll()
        for timer in waiting {
            switch timer.kind {
            case .timer: timersToDrain.append(timer)
            case .pool: if let action = timer.takeAction() { queue.append(.action(action)) }
            default: break
            }
        }
        queue.enqueueAllTurnEndJobs()
        sleepers.interruptAll()
    }

    /// Runs the remaining jobs and timers of a dying process, so that every waiting Swift task finishes.
    func drainJobs() {
        precondition(state == .dying, "Only a dying process can be drained.")
        GlobalPoolGuard.enterSimulation()
        defer { GlobalPoolGuard.leaveSimulation() }
        var budget = Self.maxDyingJobs
        var timers = 0
        timeline.runInProcess(self, isOnLoop: true) {
            while budget > 0 {
                budget -= 1
                if let job = queue.takeNext() {
                    run(job)
                } else if timers < timersToDrain.count, timers < Self.maxDyingTimers {
                    timers += 1
                    timersToDrain[timers - 1].takeAction()?()
                } else {
                    break
                }
            }
        }
        timersToDrain = []
        queue.releaseFinishedJobs()
    }

    /// Drops the remaining jobs and events. No code of the process runs afterwards.
    func markDead() {
        state = .dead
        queue.dropAll()
        sleepers.removeAll()
        timeline.retireProcess(self)
    }
}
