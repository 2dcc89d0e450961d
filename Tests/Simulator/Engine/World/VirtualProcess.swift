import ApusEventLoop
import ApusPrimitives

package enum PauseKind: Equatable, Sendable {
    /// SIGSTOP: the clocks go on.
    case stopped
    /// The machine sleeps: CLOCK_MONOTONIC stands still, CLOCK_BOOTTIME goes on.
    case asleep
}

/// One process: the loop that its actors run on, and the pool for its handlers. The simulation's `Scheduler`.
///
/// Jobs of the loop run in the order in which they were handed over. Between two of them the loop may yield (the chance
/// is the world's): it goes on some microseconds later, and what arrives in the meantime queues up behind, or, if it is
/// a timer, comes first, as on the libuv loop.
///
/// Tasks: one that begins or is resumed goes on in the order of the jobs, or, drawn, up to 21 us later, as one that
/// comes back from the pool does. Between its actors and the pool a task hops at once, without a turn of the queue.
/// That is no refinement: the optimiser removes hops to an executor on which nothing happens, so a hop that took its
/// turn would make a release build another world than a debug build.
///
/// Work takes time: what a job goes through in ledgers (`Footsteps`) costs `stepCost` each. Until that is over nothing else
/// happens on the loop, as on a real one: what arrives queues up, and timers are late.
///
/// - alive -> paused -> alive: its events are parked; when it goes on the pause observer is told first.
/// - alive, paused -> dying: nothing that it does reaches anybody any more. Its jobs still run, at once and unseen, so
///   that its tasks come to an end and their memory is freed. -> dead: what still arrives is dropped.
///
/// `@unchecked`: only touched by the world's thread.
final class VirtualProcess: Scheduler, @unchecked Sendable {
    enum State { case alive, paused, dying, dead }

    enum ExecutorKind { case actor, loopTask, pool }

    private enum Job {
        case task(UnownedJob, ExecutorKind)
        case action(() -> Void)
    }

    /// Jobs of one instant; more, and something spins.
    static let spinLimit = 5_000_000
    /// Jobs and timers that a dying process may still run.
    static let maxDyingJobs = 1_000_000
    static let maxDyingTimers = 10_000
    /// How far a dying process's clock jumps: whatever waits for a deadline has met it.
    private static let dyingClockJump = Duration.seconds(1_000_000)

    let timeline: Timeline
    let clock: VirtualClock
    /// Of its node; for the trace.
    let index: Int
    private(set) var state = State.alive
    private var jobs: [Job] = []
    private var head = 0
    private var turnEnd = TurnEnd()
    /// Since when jobs wait there, by the true time.
    private var turnEndSince = Instant.zero
    /// The task that runs, and where it wants to go on.
    private var running: UInt = 0
    private var hop: (job: UnownedJob, place: ExecutorKind)?
    /// The loop has yielded, and goes on later.
    private var isYielding = false
    private var parked: [VirtualTimer] = []
    private var pausedAt: (true: Instant, kind: PauseKind)?
    /// How long the machine has slept since the process began.
    private(set) var suspendedFor = Duration.zero
    private var pauseObserver: (threshold: Duration, report: @Sendable (Duration) -> Void)?
    private(set) var lastTurn: Instant
    private let stepCost: Duration
    /// What the loop is doing takes until then, by the true time.
    private var busyUntil = Instant.zero
    /// It took so long that the pause observer is to hear of it.
    private var overrun: Duration?
    private let jitterSeed: UInt64
    var random: SeededGenerator
    /// What a dying process wanted to do later.
    private var timersToDrain: [VirtualTimer] = []
    /// By number; never iterated without sorting.
    var sleepers: [UInt64: Sleeper] = [:]
    var lastSleeper: UInt64 = 0
    /// Jobs that came when it was dead: their tasks will never end.
    private(set) var lostJobs = 0

    private let actorExecutor = VirtualSerialExecutor()
    private let loopTaskExecutor = VirtualLoopTaskExecutor()
    private let pool = VirtualPoolExecutor()
    let serialExecutor: UnownedSerialExecutor

    init(timeline: Timeline, clock: VirtualClock, index: Int, stepCost: Duration = .zero, seed: UInt64) {
        self.timeline = timeline
        self.stepCost = stepCost
        self.clock = clock
        self.index = index
        random = SeededGenerator(seed: seed)
        jitterSeed = random.next()
        lastTurn = clock.now
        serialExecutor = actorExecutor.asUnownedSerialExecutor()
        actorExecutor.process = self
        loopTaskExecutor.process = self
        pool.process = self
    }

    // MARK: Scheduler

    var taskExecutor: any TaskExecutor { loopTaskExecutor }
    /// For handlers, and for calls of clients.
    var poolExecutor: any TaskExecutor { pool }
    var now: Instant { state == .dying ? clock.now + Self.dyingClockJump : clock.now }
    var boottime: Instant { state == .dying ? clock.boottime + Self.dyingClockJump : clock.boottime }
    var microsecondsSince1970: UInt64 { clock.microsecondsSince1970 }

    func execute(_ job: @escaping @Sendable () -> Void) { enqueue(.action(job)) }

    func execute(in phase: TurnPhase, _ job: @escaping @Sendable () -> Void) {
        guard isAlive, isCurrent else { return execute(job) }
        if turnEnd.nextPhase == nil { turnEndSince = timeline.now }
        turnEnd.add(job, to: phase)
    }

    /// As `execute`, for what stays on the world's thread.
    func perform(_ job: @escaping () -> Void) { enqueue(.action(job)) }

    /// At a whole millisecond of the process's clock, not before the delay has passed, and up to 0.6 ms late: the same
    /// for all that is due in that millisecond, so that they keep their order.
    func schedule(after delay: Duration, _ action: @escaping @Sendable () -> Void) -> any ScheduledAction {
        precondition(isCurrent, "Only on the loop: hand the call over with `execute`.")
        return schedule(.timer, after: delay, action)
    }

    /// As `schedule`, for what stands for other threads of the process.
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
        let wait = clock.trueDuration(.nanoseconds(tick * 1_000_000 + jitter - now.nanoseconds))
        let timer = timeline.schedule(kind, for: self, at: timeline.now + wait, action)
        timer.suspendedFor = suspendedFor
        return timer
    }

    func observePauses(longerThan threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) {
        pauseObserver = (threshold, report)
    }

    /// Whether what it does has any effect.
    var isAlive: Bool { state == .alive || state == .paused }

    var isCurrent: Bool { timeline.isOnLoop && timeline.current === self }

    // MARK: Jobs

    func enqueue(_ job: UnownedJob, on place: ExecutorKind) {
        timeline.assertThread()
        if running != 0, Self.identity(of: job) == running {
            hop = (job, place)
        } else if isAlive, timeline.random.next() & 1 == 0 {
            let delay = Duration.nanoseconds(Int64(1000 + timeline.random.next() % 20_000))
            timeline.schedule(.pool, for: self, at: timeline.now + delay) { [self] in run(job, on: place) }
        } else {
            enqueue(.task(job, place))
        }
    }

    /// The runtime hands over the same job for a task again and again: its address.
    private static func identity(of job: UnownedJob) -> UInt { unsafeBitCast(job, to: UInt.self) }

    private func enqueue(_ job: Job) {
        timeline.assertThread()
        guard state != .dead else {
            lostJobs += 1
            return
        }
        jobs.append(job)
        // Handed over by nobody of this process (a client, the composition of the node): it needs a turn of its own.
        if timeline.current !== self { yield(for: 1000) }
    }

    private func run(_ job: Job) {
        switch job {
        case .task(let job, let place): run(job, on: place)
        case .action(let action): action()
        }
    }

    /// Until the task ends or waits.
    private func run(_ job: UnownedJob, on place: ExecutorKind) {
        var next: (job: UnownedJob, place: ExecutorKind)? = (job, place)
        running = Self.identity(of: job)
        while let (job, place) = next {
            timeline.runInProcess(self, isOnLoop: place != .pool) {
                switch place {
                case .actor: job.runSynchronously(on: serialExecutor)
                case .loopTask: job.runSynchronously(on: loopTaskExecutor.asUnownedTaskExecutor())
                case .pool: job.runSynchronously(on: pool.asUnownedTaskExecutor())
                }
            }
            next = hop
            hop = nil
        }
        running = 0
    }

    // MARK: Events

    /// Datagrams that wait for a paused process.
    private(set) var parkedDatagrams = 0

    /// Something from outside arrives now, in an event that is not the process's own.
    func deliver(_ kind: Trace.Kind, _ action: @escaping () -> Void) {
        switch state {
        case .alive: handle(kind, action)
        case .paused:
            parked.append(VirtualTimer(kind, self, due: timeline.now, detail: 0, timeline: timeline, action))
            if kind == .datagram { parkedDatagrams += 1 }
        case .dying, .dead: break
        }
    }

    /// Whether an event may happen now. If not it was parked or dropped.
    func admitEvent(_ timer: VirtualTimer) -> Bool {
        switch state {
        case .dead, .dying: return false
        case .paused:
            parked.append(timer)
            return false
        case .alive: break
        }
        if timer.kind == .timer, isBusy {
            timer.due = busyUntil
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

    /// What has happened to the process, on its loop.
    func handle(_ kind: Trace.Kind, _ action: @escaping () -> Void) {
        switch kind {
        case .slice:
            isYielding = false
            if isBusy { return yield(for: (busyUntil - timeline.now).nanoseconds) }
            reportOverrun()
        case .timer:
            runMetered { timeline.runInProcess(self, isOnLoop: true, action) }
        default:
            if isYielding {
                jobs.append(.action(action))
            } else {
                runMetered { timeline.runInProcess(self, isOnLoop: true, action) }
            }
        }
        if !isYielding { runTurn() }
    }

    private var isBusy: Bool { busyUntil > timeline.now }

    /// Something runs on the loop, and keeps it for as long as its work takes.
    private func runMetered(_ work: () -> Void) {
        _ = StepMeter.takeCount()
        work()
        let steps = StepMeter.takeCount()
        guard steps > 0, isAlive else { return }
        timeline.recordStepLength(steps, of: index)
        guard stepCost > .zero else { return }
        let length = stepCost * steps
        busyUntil = max(busyUntil, timeline.now) + length
        if let pauseObserver, length > pauseObserver.threshold { overrun = length }
        yield(for: (busyUntil - timeline.now).nanoseconds)
    }

    private func reportOverrun() {
        guard let length = overrun.take(), let pauseObserver else { return }
        timeline.runInProcess(self, isOnLoop: true) { pauseObserver.report(length) }
    }

    /// What is due of the turn's end becomes a job.
    private func enqueueTurnEndJobs() {
        guard let next = turnEnd.nextPhase else { return }
        let isOverdue = timeline.now - turnEndSince >= TurnEnd.maxDelay
        guard isOverdue || head == jobs.count else { return }
        if isOverdue { turnEndSince = timeline.now }
        for phase in isOverdue ? TurnPhase.allCases : [next] {
            jobs.append(.action { [self] in for job in turnEnd.take(phase) { job() } })
        }
    }

    private func runTurn() {
        lastTurn = clock.now
        enqueueTurnEndJobs()
        guard head < jobs.count else { return }
        let first = head
        timeline.runInProcess(self, isOnLoop: true) {
            while head < jobs.count {
                let job = jobs[head]
                head += 1
                runMetered { run(job) }
                if isYielding { break }
                enqueueTurnEndJobs()
                precondition(head - first < Self.spinLimit, "Node \(index) spins: its jobs beget jobs without end.")
                if head < jobs.count, timeline.shouldYield() {
                    yield(for: Int64(1000 + timeline.random.next() % 30_000))
                    break
                }
            }
        }
        timeline.trace.mix(UInt64(head - first))
        if head == jobs.count {
            jobs.removeAll(keepingCapacity: jobs.count <= 1024)
            head = 0
        } else if head > 1024 {
            jobs.removeSubrange(..<head)
            head = 0
        }
    }

    private func yield(for nanoseconds: Int64) {
        guard !isYielding, state == .alive || state == .paused else { return }
        isYielding = true
        timeline.schedule(.slice, for: self, at: timeline.now + .nanoseconds(nanoseconds)) {}
    }

    // MARK: Pauses

    func pause(_ kind: PauseKind) {
        guard state == .alive else { return }
        state = .paused
        pausedAt = (timeline.now, kind)
        if kind == .asleep { clock.fallAsleep() }
        timeline.trace.record(.pause, node: index, at: timeline.now)
    }

    func resume() {
        guard state == .paused, let (since, kind) = pausedAt else { return }
        state = .alive
        pausedAt = nil
        timeline.trace.record(.resume, node: index, at: timeline.now)
        let length = timeline.now - since
        if kind == .asleep { suspendedFor += clock.wakeUp() }
        // The last sign of life was up to a heartbeat before the pause.
        let gap = length + .nanoseconds(Int64(timeline.random.next() % 100_000_000))
        if let pauseObserver, gap > pauseObserver.threshold {
            timeline.runInProcess(self, isOnLoop: true) { pauseObserver.report(gap) }
        }
        let waiting = parked
        parked = []
        parkedDatagrams = 0
        // Timers come before what has arrived, or everything comes as it would have: both happen.
        let timersFirst = timeline.random.next() & 1 == 0
        if timersFirst {
            for timer in waiting where timer.kind == .timer { rescheduleParkedEvent(timer, kind, since) }
            for timer in waiting where timer.kind != .timer { rescheduleParkedEvent(timer, kind, since) }
        } else {
            for timer in waiting { rescheduleParkedEvent(timer, kind, since) }
        }
        yield(for: 1000)
    }

    private func rescheduleParkedEvent(_ timer: VirtualTimer, _ kind: PauseKind, _ since: Instant) {
        guard timer.isPending else { return }
        if timer.kind == .timer, kind == .asleep {
            // It had so long to go when the machine fell asleep.
            timer.due = timeline.now + max(timer.due - since, .zero)
            timer.suspendedFor = suspendedFor
        } else {
            timer.due = timeline.now
        }
        timeline.reschedule(timer)
    }

    // MARK: Death

    /// From now on nothing that it does reaches anybody. Those who serve the process have been told, and fail what it
    /// has asked of them.
    func markDying() {
        guard state == .alive || state == .paused else { return }
        if case (_, .asleep)? = pausedAt { _ = clock.wakeUp() }
        pausedAt = nil
        state = .dying
        pauseObserver = nil
        let waiting = timeline.removeEvents(of: self) + parked
        parked = []
        for timer in waiting {
            switch timer.kind {
            case .timer: timersToDrain.append(timer)
            case .pool: if let action = timer.takeAction() { jobs.append(.action(action)) }
            default: break
            }
        }
        for job in turnEnd.takeAll() { jobs.append(.action(job)) }
        for key in sleepers.keys.sorted() { sleepers[key]?.wake(false) }
    }

    /// Runs what a dying process still has to run, timers as well, until nothing is left: every task that waits for
    /// something comes to an end.
    func drainJobs() {
        precondition(state == .dying, "Only the dying run out.")
        GlobalPoolGuard.enterSimulation()
        defer { GlobalPoolGuard.leaveSimulation() }
        var budget = Self.maxDyingJobs
        var timers = 0
        timeline.runInProcess(self, isOnLoop: true) {
            while budget > 0 {
                budget -= 1
                if head < jobs.count {
                    head += 1
                    run(jobs[head - 1])
                } else if timers < timersToDrain.count, timers < Self.maxDyingTimers {
                    timers += 1
                    timersToDrain[timers - 1].takeAction()?()
                } else {
                    break
                }
            }
        }
        timersToDrain = []
        jobs.removeSubrange(..<head)
        head = 0
    }

    /// Nothing of it runs any more.
    func markDead() {
        state = .dead
        lostJobs += jobs.count
        jobs = []
        sleepers = [:]
        timeline.retireProcess(self)
    }
}
