import ApusCLibuv
public import ApusPrimitives
import Glibc

/// A libuv loop on a dedicated thread. A node's actors run on it, as do the callbacks of its sockets, timers and files.
///
/// The lifecycle is `init`, `start`, then `shutdown`. Jobs can be submitted at any time: before
/// `start` they are queued, and after shutdown they run on a serial dispatch queue. One turn of the loop runs I/O
/// callbacks, a batch of jobs, timers, another batch of jobs and the phases of `TurnEnd`, and then waits for I/O. The
/// loop does not block while jobs remain.
///
/// Shutdown proceeds in this order:
/// 1. Shutdown hooks run in registration order, and components close their handles.
/// 2. Work in libuv's thread pool finishes and calls back. Pending timers never fire.
/// 3. Queued jobs run.
/// 4. The loop closes and the thread exits.
///
/// A started loop is retained by its thread, so only a shutdown ends it.
///
/// SIGPIPE is blocked on the loop's thread, because C libraries that write to sockets raise it. Child processes spawned
/// from the thread inherit the signal mask.
///
/// `@unchecked`: `uv` and the stored variables are accessed only by the loop's thread, by `init` before `start`, and by
/// `deinit` if the loop never started. All other state is atomic or protected by a lock.
public final class EventLoop: Scheduler, @unchecked Sendable {
    /// The maximum time between two turns, unless the loop is blocked.
    public static let heartbeatInterval: Duration = .milliseconds(100)
    /// How long jobs may run before the loop polls its sockets again, even if more jobs are queued.
    static let jobTimeSlice = Duration.milliseconds(2)

    public let name: String
    public let taskExecutor: any TaskExecutor
    public var serialExecutor: UnownedSerialExecutor { actorExecutor.asUnownedSerialExecutor() }

    let uv: UnsafeMutablePointer<uv_loop_t>
    /// The read buffer shared by all streams. Each stream consumes its bytes before the next stream reads.
    let readBuffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 64 << 10, alignment: 16)
    private let actorExecutor: LoopSerialExecutor
    private let queue: JobQueue
    private let clock = LoopClock()
    private let lifecycle = Lock(Lifecycle.idle([]))

    private let wake: UnsafeMutablePointer<uv_async_t>
    private let prepareHandle: UnsafeMutablePointer<uv_prepare_t>
    private let checkHandle: UnsafeMutablePointer<uv_check_t>
    private let idleHandle: UnsafeMutablePointer<uv_idle_t>
    private let heartbeatTimer: UnsafeMutablePointer<uv_timer_t>

    private var isTurnRecorded = false
    private var turnEnd = TurnEnd()
    private var turnMeter = TurnMeter()
    private var loadMeter = LoadMeter()
    /// When the loop last started a job, started a callback, or began waiting for I/O. Measured on CLOCK_BOOTTIME.
    private var lastActivityAt = LoopClock.boottime()
    private var isClosing = false
    private var shutdownHooks = ShutdownHooks()
    private var pauseObserver: (threshold: Duration, report: @Sendable (Duration) -> Void)?

    private enum Lifecycle {
        /// The loop has not started. The associated callbacks run when the loop has shut down.
        case idle([@Sendable () -> Void])
        case running([@Sendable () -> Void])
        case closing([@Sendable () -> Void])
        case closed
    }

    /// Creates a loop that has not started yet.
    ///
    /// - Parameter name: The thread name shown in debuggers. The kernel keeps only the first 15 bytes.
    public init(name: String) throws(SystemError) {
        self.name = name
        queue = JobQueue()
        actorExecutor = LoopSerialExecutor(queue: queue)
        taskExecutor = LoopTaskExecutor(queue: queue)
        uv = .allocate(capacity: 1)
        wake = .allocate(capacity: 1)
        prepareHandle = .allocate(capacity: 1)
        checkHandle = .allocate(capacity: 1)
        idleHandle = .allocate(capacity: 1)
        heartbeatTimer = .allocate(capacity: 1)
        do throws(SystemError) {
            try throwIfUVError(uv_loop_init(uv), operation: "create an event loop")
            let result = uv_async_init(uv, wake) { handle in EventLoop.fromHandle(handle).beginTurn() }
            if result < 0 { uv_loop_close(uv) }
            try throwIfUVError(result, operation: "create the wakeup handle of an event loop")
        } catch {
            Self.deallocate(uv, wake, prepareHandle, checkHandle, idleHandle, heartbeatTimer)
            throw error
        }
        // These initializers cannot fail.
        uv_prepare_init(uv, prepareHandle)
        uv_check_init(uv, checkHandle)
        uv_idle_init(uv, idleHandle)
        uv_timer_init(uv, heartbeatTimer)
        let context = Unmanaged.passUnretained(self).toOpaque()
        wake.pointee.data = context
        uv.pointee.data = context
        prepareHandle.pointee.data = context
        checkHandle.pointee.data = context
        idleHandle.pointee.data = context
        heartbeatTimer.pointee.data = context
    }

    deinit {
        // The loop's thread retains this object while it runs. In `deinit`, the loop has therefore either closed or
        // never started.
        let neverStarted = lifecycle.withLock { if case .idle = $0 { true } else { false } }
        if neverStarted {
            closeHandles()
            queue.close(executorOwner: Executors(actorExecutor, taskExecutor), maxFinalJobs: 0)
        }
        Self.deallocate(uv, wake, prepareHandle, checkHandle, idleHandle, heartbeatTimer)
        readBuffer.deallocate()
    }

    // MARK: - Scheduler

    public var now: Instant { LoopClock.monotonicTime() }
    /// The time on CLOCK_BOOTTIME, which keeps running while the machine is suspended. Thread-safe.
    public var boottime: Instant { LoopClock.boottime() }
    public var microsecondsSince1970: UInt64 { LoopClock.microsecondsSince1970() }
    public var load: Double { loadMeter.load }

    public func execute(_ job: @escaping @Sendable () -> Void) { queue.enqueue(.action(job), executorOwner: self) }

    public func execute(in phase: TurnPhase, _ job: @escaping () -> Void) {
        guard queue.isOnThread, !isClosing else { return executeLater(job) }
        turnEnd.add(job, to: phase)
    }

    /// Schedules `action` to run after `delay`.
    ///
    /// The action never runs early, and runs at most a millisecond late on an idle loop. Actions that are due in the
    /// same millisecond run in scheduling order. If `delay` is zero or negative, the action runs after the jobs already
    /// queued, so an action that reschedules itself does not starve I/O. An action scheduled during shutdown never
    /// runs.
    public func schedule(after delay: Duration, _ action: @escaping () -> Void) -> any ScheduledAction {
        assertOnLoop()
        let timer = LoopTimer(action)
        guard !isClosing else {
            timer.cancel()
            return timer
        }
        if delay <= .zero {
            execute { timer.fire() }
        } else {
            timer.start(on: uv, dueTime: now + delay)
        }
        return timer
    }

    // MARK: - For components and watchdogs

    /// Whether the caller is running on this loop.
    public var isCurrent: Bool { queue.isCurrent }

    /// The sequence number and time of the most recent loop iteration (turn). Thread-safe.
    public var lastTurn: LoopTurn { clock.lastTurn }

    /// Turn duration statistics. Must be read on the loop.
    public var turnStats: LoopTurnStats { turnMeter.stats }

    /// Calls `report` whenever the loop was paused for longer than `threshold`, before the next callback or job runs.
    ///
    /// A pause is the time on CLOCK_BOOTTIME between two consecutive starts of a job, a callback or a wait, so a slow
    /// job also counts as a pause. `threshold` must exceed `heartbeatInterval`. Must be called on the loop.
    public func observePauses(longerThan threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) {
        assertOnLoop()
        precondition(
            threshold > Self.heartbeatInterval, "The pause threshold must be longer than the heartbeat interval.")
        pauseObserver = (threshold, report)
        lastActivityAt = LoopClock.boottime()
    }

    /// Registers `hook` to run on the loop when shutdown begins, and returns its ID. Must be called on the loop, before
    /// shutdown.
    @discardableResult
    public func addShutdownHook(_ hook: @escaping () -> Void) -> Int {
        assertOnLoop()
        precondition(!isClosing, "The loop is shutting down: check `isShuttingDown` first.")
        return shutdownHooks.add(hook)
    }

    public func removeShutdownHook(id: Int) {
        assertOnLoop()
        shutdownHooks.remove(id: id)
    }

    /// Whether shutdown has begun, after which no new handles can be opened. Must be read on the loop.
    public var isShuttingDown: Bool { isClosing }

    /// Records the start of a turn and checks for pauses. Every libuv callback calls this first.
    func beginTurn() {
        guard !isTurnRecorded else { return reportPauseIfDetected() }
        isTurnRecorded = true
        recordActivity(isNewTurn: true)
        turnMeter.beginTurn(at: lastActivityAt)
    }

    private func recordActivity(isNewTurn: Bool) {
        reportPauseIfDetected(at: clock.recordActivity(isNewTurn: isNewTurn))
    }

    /// Reports a pause of the process if too much time has passed since the last activity. Called within a turn,
    /// because the process can be suspended between two jobs of a batch.
    private func reportPauseIfDetected() { reportPauseIfDetected(at: LoopClock.boottime()) }

    /// Runs queued jobs for up to `jobTimeSlice`. Returns whether jobs remain.
    private func runJobsAndReturnIfMoreRemain() -> Bool {
        reportPauseIfDetected()
        let startedAt = lastActivityAt
        return queue.runBatchAndReturnIfMoreRemain {
            reportPauseIfDetected()
            return lastActivityAt - startedAt < Self.jobTimeSlice
        }
    }

    /// Runs the remaining jobs and the end-of-turn phases. Returns whether work remains for the next turn.
    private func endTurnAndReturnIfWorkRemains() -> Bool {
        let startedAt = lastActivityAt
        while !runJobsAndReturnIfMoreRemain(), lastActivityAt - startedAt < TurnEnd.maxDelay {
            guard let phase = turnEnd.nextPhase else { return false }
            runPhase(phase)
        }
        for phase in TurnPhase.allCases { runPhase(phase) }
        return true
    }

    private func runPhase(_ phase: TurnPhase) {
        for job in turnEnd.takeJobs(of: phase) {
            reportPauseIfDetected()
            job()
        }
    }

    private func reportPauseIfDetected(at now: Instant) {
        let gap = now - lastActivityAt
        lastActivityAt = now
        if let pauseObserver, gap > pauseObserver.threshold { pauseObserver.report(gap) }
    }

    // MARK: - Lifecycle

    /// Starts the loop's thread. Must be called only once.
    public func start() {
        lifecycle.withLock { state in
            guard case .idle(let waiters) = state else { preconditionFailure("The event loop was already started.") }
            state = .running(waiters)
        }
        var attributes = pthread_attr_t()
        pthread_attr_init(&attributes)
        pthread_attr_setdetachstate(&attributes, Int32(PTHREAD_CREATE_DETACHED))
        var thread = pthread_t()
        let result = pthread_create(
            &thread, &attributes,
            { argument in
                if let argument { Unmanaged<EventLoop>.fromOpaque(argument).takeRetainedValue().runThread() }
                return nil
            }, Unmanaged.passRetained(self).toOpaque())
        pthread_attr_destroy(&attributes)
        precondition(result == 0, "Cannot create a thread for the event loop: errno \(result).")
    }

    /// Shuts the loop down and returns once it is closed. Can be called from any thread except the loop's own. Repeated
    /// calls wait for the same shutdown.
    public func shutdown() async {
        await withCheckedContinuation { continuation in beginShutdown { continuation.resume() } }
    }

    private func beginShutdown(_ completion: @escaping @Sendable () -> Void) {
        enum Next { case begin, wait, alreadyClosed }
        let next: Next = lifecycle.withLock { state in
            switch state {
            case .idle: preconditionFailure("The event loop must be started before it is shut down.")
            case .running(let waiters):
                state = .closing(waiters + [completion])
                return .begin
            case .closing(let waiters):
                state = .closing(waiters + [completion])
                return .wait
            case .closed: return .alreadyClosed
            }
        }
        switch next {
        case .begin: execute { [self] in runShutdownHooksAndCancelTimers() }
        case .wait: break
        case .alreadyClosed: completion()
        }
    }

    private func runThread() {
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGPIPE)
        pthread_sigmask(SIG_BLOCK, &signals, nil)
        apus_name_thread(name)

        uv_prepare_start(prepareHandle) { handle in EventLoop.fromHandle(handle).prepareToWaitForIO() }
        uv_check_start(checkHandle) { handle in
            let loop = EventLoop.fromHandle(handle)
            loop.beginTurn()
            _ = loop.runJobsAndReturnIfMoreRemain()
        }
        let period = UInt64(Self.heartbeatInterval.milliseconds)
        uv_timer_start(heartbeatTimer, { handle in EventLoop.fromHandle(handle).beginTurn() }, period, period)
        queue.bindToCurrentThread(wake: wake)
        uv_run(uv, UV_RUN_DEFAULT)

        // Only the loop's internal handles are still open.
        queue.detachWakeHandle()
        closeHandles()
        queue.close(executorOwner: Executors(actorExecutor, taskExecutor), maxFinalJobs: JobQueue.finalJobs)
        let waiters: [@Sendable () -> Void] = lifecycle.withLock { state in
            guard case .closing(let waiters) = state else { return [] }
            state = .closed
            return waiters
        }
        for waiter in waiters { waiter() }
    }

    private func prepareToWaitForIO() {
        recordActivity(isNewTurn: false)
        if endTurnAndReturnIfWorkRemains() {
            // Dropped: no error is dropped; the ignored argument is the libuv handle.
            uv_idle_start(idleHandle) { _ in }
        } else {
            uv_idle_stop(idleHandle)
        }
        turnMeter.endTurn()
        loadMeter.sampleIfDue(at: lastActivityAt)
        isTurnRecorded = false
    }

    /// Runs the shutdown hooks and cancels all timers, on the loop. `uv_run` returns once the affected handles have
    /// closed.
    private func runShutdownHooksAndCancelTimers() {
        isClosing = true
        for job in turnEnd.takeAll() { job() }
        for hook in shutdownHooks.takeAll() { hook() }
        pauseObserver = nil
        for handle in internalHandles { uv_unref(handle) }
        uv_walk(
            uv,
            { handle, argument in
                guard let handle, uv_handle_get_type(handle) == UV_TIMER, handle.pointee.data != argument else {
                    return
                }
                LoopTimer.fromHandle(handle).cancel()
            }, Unmanaged.passUnretained(self).toOpaque())
    }

    private var internalHandles: [UnsafeMutablePointer<uv_handle_t>] {
        [
            uvHandle(wake), uvHandle(prepareHandle), uvHandle(checkHandle), uvHandle(idleHandle),
            uvHandle(heartbeatTimer),
        ]
    }

    private func closeHandles() {
        for handle in internalHandles { uv_close(handle, nil) }
        uv_run(uv, UV_RUN_DEFAULT)
        let result = uv_loop_close(uv)
        precondition(result == 0, "A component left a handle open on the event loop \(name).")
    }

    /// Returns the `EventLoop` that owns a libuv loop.
    static func owner(of uv: UnsafeMutablePointer<uv_loop_t>) -> EventLoop {
        guard let data = uv.pointee.data else { preconditionFailure("The libuv loop does not belong to an EventLoop.") }
        return Unmanaged<EventLoop>.fromOpaque(data).takeUnretainedValue()
    }

    private static func fromHandle(_ handlePointer: UnsafeMutablePointer<some Any>?) -> EventLoop {
        guard let handlePointer, let data = uv_handle_get_data(uvHandle(handlePointer)) else {
            preconditionFailure("A libuv callback has no handle.")
        }
        return Unmanaged<EventLoop>.fromOpaque(data).takeUnretainedValue()
    }

    private static func deallocate(_ pointers: UnsafeMutableRawPointer...) {
        for handlePointer in pointers { handlePointer.deallocate() }
    }
}

/// Keeps the executors alive for jobs that run after the loop is deallocated.
private final class Executors: Sendable {
    let actors: LoopSerialExecutor
    let tasks: any TaskExecutor

    init(_ actors: LoopSerialExecutor, _ tasks: any TaskExecutor) {
        self.actors = actors
        self.tasks = tasks
    }
}

/// Closes a libuv handle. Once it has closed, frees the handle and releases the Swift object retained in its `data`
/// field.
func closeAndRelease(_ handlePointer: UnsafeMutablePointer<some Any>) {
    uv_close(uvHandle(handlePointer)) { closed in
        guard let closed else { return }
        Unmanaged<AnyObject>.fromOpaque(closed.pointee.data).release()
        UnsafeMutableRawPointer(closed).deallocate()
    }
}

/// Casts any libuv handle to `uv_handle_t`. This is safe because every handle type starts with the fields of
/// `uv_handle_t`.
func uvHandle(_ handlePointer: UnsafeMutablePointer<some Any>) -> UnsafeMutablePointer<uv_handle_t> {
    UnsafeMutableRawPointer(handlePointer).assumingMemoryBound(to: uv_handle_t.self)
}
