import ApusCLibuv
public import ApusPrimitives
import Dispatch
import Glibc

/// One libuv loop on one thread: where a node's actors run, and where its sockets, timers and files call back.
///
/// Life: `init` -> `start` -> `shutdown` (or `stop`). Jobs may be handed over at any time: before `start` they wait,
/// after the shutdown they run on a serial queue. One turn of the loop is: the callbacks of I/O, a batch of jobs, timers,
/// a batch of jobs, the phases of `TurnEnd`, waiting for I/O. While jobs remain it does not wait.
///
/// Shutdown, in this order: hooks run in the order in which they were added, in which components close what they have;
/// what is in flight in libuv's pool ends and calls back; timers that did not fire never will; jobs that were handed
/// over run; the loop closes; the thread ends. After its start only a shutdown ends a loop: its thread keeps it alive.
///
/// SIGPIPE is blocked on the loop's thread (C libraries that write to sockets raise it), and so is in children that
/// are spawned from it.
///
/// `@unchecked`: `uv` and the stored variables are touched only by the loop's thread, before `start` only by `init`,
/// and in `deinit`, if the loop never started, only by the last owner. The rest is atomic or behind a lock.
public final class EventLoop: Scheduler, @unchecked Sendable {
    /// The loop turns at least this often unless something holds it up.
    public static let heartbeatInterval: Duration = .milliseconds(100)
    /// How long jobs run before sockets are looked at again, though more wait.
    static let jobTimeSlice = Duration.milliseconds(2)

    public let name: String
    public let taskExecutor: any TaskExecutor
    public var serialExecutor: UnownedSerialExecutor { actorExecutor.asUnownedSerialExecutor() }

    let uv: UnsafeMutablePointer<uv_loop_t>
    /// Lent to every stream that reads: what it has read is taken before the next one does.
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
    /// By CLOCK_BOOTTIME; nil: it waits.
    private var turnStartedAt: Instant?
    /// What the thread had worked when that was last read. It waits without work.
    private var lastCPUTime = Instant.zero
    /// How long the turns since then have lasted.
    private var unmeasuredTime = Duration.zero
    /// Only on the loop.
    public private(set) var turnStats = LoopTurnStats()
    /// By CLOCK_BOOTTIME.
    private var lastActivityAt = LoopClock.boottime()
    private var isClosing = false
    private var hooks: [(id: Int, run: @Sendable () -> Void)] = []
    private var lastHookID = 0
    private var pauseObserver: (threshold: Duration, report: @Sendable (Duration) -> Void)?

    private enum Lifecycle {
        /// Not started. Who waits for the shutdown is kept in each state but the last.
        case idle([@Sendable () -> Void])
        case running([@Sendable () -> Void])
        case closing([@Sendable () -> Void])
        case closed
    }

    /// - Parameter name: of the thread, for debuggers; the system keeps its first 15 bytes.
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
            try checkUVResult(uv_loop_init(uv), "create an event loop")
            let result = uv_async_init(uv, wake) { handle in EventLoop.fromHandle(handle).beginTurn() }
            if result < 0 { uv_loop_close(uv) }
            try checkUVResult(result, "create the wakeup handle of an event loop")
        } catch {
            Self.deallocate(uv, wake, prepareHandle, checkHandle, idleHandle, heartbeatTimer)
            throw error
        }
        // These cannot fail.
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
        // The thread holds the loop, so either it has closed or it never was.
        let neverStarted = lifecycle.withLock { if case .idle = $0 { true } else { false } }
        if neverStarted {
            closeHandles()
            queue.close(owner: Executors(actorExecutor, taskExecutor), finalJobs: 0)
        }
        Self.deallocate(uv, wake, prepareHandle, checkHandle, idleHandle, heartbeatTimer)
        readBuffer.deallocate()
    }

    // MARK: - Scheduler

    public var now: Instant { LoopClock.monotonic() }
    /// CLOCK_BOOTTIME, which goes on while the machine sleeps. From any thread.
    public var boottime: Instant { LoopClock.boottime() }
    public var microsecondsSince1970: UInt64 { LoopClock.microsecondsSince1970() }

    public func execute(_ job: @escaping @Sendable () -> Void) { queue.enqueue(.action(job), owner: self) }

    public func execute(in phase: TurnPhase, _ job: @escaping @Sendable () -> Void) {
        guard queue.isOnThread, !isClosing else { return execute(job) }
        turnEnd.add(job, to: phase)
    }

    /// Never early; late by at most a millisecond if the loop is free. Actions that are due in the same millisecond
    /// run in the order of the calls. With a delay of zero or less the action runs after the jobs that are there, so
    /// one that schedules itself again lets I/O through. During a shutdown the action never runs.
    public func schedule(after delay: Duration, _ action: @escaping @Sendable () -> Void) -> any ScheduledAction {
        assertCurrent()
        let timer = LoopTimer(action)
        guard !isClosing else {
            timer.cancel()
            return timer
        }
        if delay <= .zero {
            execute { timer.fire() }
        } else {
            timer.start(on: uv, due: now + delay)
        }
        return timer
    }

    // MARK: - For components and watchdogs

    /// Whether the caller runs on the loop.
    public var isCurrent: Bool { queue.isCurrent }

    /// When the loop last turned. From any thread.
    public var lastTurn: LoopTurn { clock.lastTurn }

    /// `report` is told of every gap of CLOCK_BOOTTIME between two signs of life that exceeds `threshold`, before the next
    /// callback or job runs, whichever it is. A sign of life is the beginning of a job or a callback, or of a wait. (So one
    /// that takes longer than `threshold` is a pause like any other.) `threshold` has to exceed `heartbeat`. Only on the
    /// loop.
    public func observePauses(longerThan threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) {
        assertCurrent()
        precondition(
            threshold > Self.heartbeatInterval, "The pause threshold must be longer than the heartbeat interval.")
        pauseObserver = (threshold, report)
        lastActivityAt = LoopClock.boottime()
    }

    /// `hook` runs on the loop when it begins to shut down. Only on the loop, and not during a shutdown.
    @discardableResult
    public func addShutdownHook(_ hook: @escaping @Sendable () -> Void) -> Int {
        assertCurrent()
        precondition(!isClosing, "The loop is shutting down: check `isShuttingDown` first.")
        lastHookID += 1
        hooks.append((lastHookID, hook))
        return lastHookID
    }

    public func removeShutdownHook(_ id: Int) {
        assertCurrent()
        hooks.removeAll { $0.id == id }
    }

    /// Whether the shutdown has begun, so that nothing new can be opened. Only on the loop.
    public var isShuttingDown: Bool { isClosing }

    func assertCurrent() { precondition(isCurrent, "Must be called on the event loop: use `execute`.") }

    /// Called first by every callback of libuv.
    func beginTurn() {
        guard !isTurnRecorded else { return checkForPause() }
        isTurnRecorded = true
        recordActivity(isNewTurn: true)
        turnStartedAt = lastActivityAt
    }

    private func recordActivity(isNewTurn: Bool) {
        checkForPause(at: clock.recordActivity(isNewTurn: isNewTurn))
    }

    /// In the middle of a turn: the process may be stopped between two jobs of one batch.
    private func checkForPause() { checkForPause(at: LoopClock.boottime()) }

    /// Runs jobs that were handed over, for a moment: then it is the sockets' turn. Returns whether some remain.
    private func runJobs() -> Bool {
        checkForPause()
        let startedAt = lastActivityAt
        return queue.drain {
            checkForPause()
            return lastActivityAt - startedAt < Self.jobTimeSlice
        }
    }

    /// Returns whether something is left for the next turn.
    private func endTurn() -> Bool {
        let startedAt = lastActivityAt
        while !runJobs(), lastActivityAt - startedAt < TurnEnd.maxDelay {
            guard let phase = turnEnd.nextPhase else { return false }
            runPhase(phase)
        }
        for phase in TurnPhase.allCases { runPhase(phase) }
        return true
    }

    private func runPhase(_ phase: TurnPhase) {
        for job in turnEnd.take(phase) {
            checkForPause()
            job()
        }
    }

    private func checkForPause(at now: Instant) {
        let gap = now - lastActivityAt
        lastActivityAt = now
        if let pauseObserver, gap > pauseObserver.threshold { pauseObserver.report(gap) }
    }

    // MARK: - Life

    /// Starts the thread. Once.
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

    /// Shuts the loop down; returns when it is closed. From any thread but the loop's; repeated calls wait for the
    /// first.
    public func shutdown() async {
        await withCheckedContinuation { continuation in beginShutdown { continuation.resume() } }
    }

    /// `shutdown`, blocking.
    public func shutdownAndWait() {
        precondition(!isCurrent, "The event loop cannot wait for its own shutdown.")
        let semaphore = DispatchSemaphore(value: 0)
        beginShutdown { semaphore.signal() }
        semaphore.wait()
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
        case .begin: execute { [self] in closeComponents() }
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

        uv_prepare_start(prepareHandle) { handle in EventLoop.fromHandle(handle).prepareToWait() }
        uv_check_start(checkHandle) { handle in
            let loop = EventLoop.fromHandle(handle)
            loop.beginTurn()
            _ = loop.runJobs()
        }
        let period = UInt64(Self.heartbeatInterval.milliseconds)
        uv_timer_start(heartbeatTimer, { handle in EventLoop.fromHandle(handle).beginTurn() }, period, period)
        queue.bindToCurrentThread(wake: JobQueue.WakeHandle(async: wake))
        uv_run(uv, UV_RUN_DEFAULT)

        // Nothing is open but the loop's own handles.
        queue.detachWakeHandle()
        closeHandles()
        queue.close(owner: Executors(actorExecutor, taskExecutor), finalJobs: JobQueue.finalJobs)
        let waiters: [@Sendable () -> Void] = lifecycle.withLock { state in
            guard case .closing(let waiters) = state else { return [] }
            state = .closed
            return waiters
        }
        for waiter in waiters { waiter() }
    }

    private func prepareToWait() {
        recordActivity(isNewTurn: false)
        if endTurn() {
            uv_idle_start(idleHandle) { _ in }  // Dropped: no error comes here.
        } else {
            uv_idle_stop(idleHandle)
        }
        if let turnStartedAt { measureTurn(wallTime: LoopClock.boottime() - turnStartedAt) }
        turnStartedAt = nil
        isTurnRecorded = false
    }

    /// The thread's clock takes a system call, so it is read once in a millisecond of turns. Work may seem longer by that much.
    private func measureTurn(wallTime: Duration) {
        unmeasuredTime += wallTime
        guard unmeasuredTime >= .milliseconds(1) else { return turnStats.add(wallTime: wallTime, cpuTime: wallTime) }
        let cpuTime = LoopClock.threadCPUTime()
        turnStats.add(wallTime: wallTime, cpuTime: min(wallTime, cpuTime - lastCPUTime))
        (lastCPUTime, unmeasuredTime) = (cpuTime, .zero)
    }

    /// Runs on the loop. When everything is closed that is closed here, `uv_run` returns.
    private func closeComponents() {
        isClosing = true
        for job in turnEnd.takeAll() { job() }
        let hooks = hooks
        self.hooks = []
        for hook in hooks { hook.run() }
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

    /// The one to which a loop of libuv belongs.
    static func owner(of uv: UnsafeMutablePointer<uv_loop_t>) -> EventLoop {
        guard let data = uv.pointee.data else { preconditionFailure("The libuv loop does not belong to an EventLoop.") }
        return Unmanaged<EventLoop>.fromOpaque(data).takeUnretainedValue()
    }

    private static func fromHandle(_ pointer: UnsafeMutablePointer<some Any>?) -> EventLoop {
        guard let pointer, let data = uv_handle_get_data(uvHandle(pointer)) else {
            preconditionFailure("A libuv callback has no handle.")
        }
        return Unmanaged<EventLoop>.fromOpaque(data).takeUnretainedValue()
    }

    private static func deallocate(_ pointers: UnsafeMutableRawPointer...) {
        for pointer in pointers { pointer.deallocate() }
    }
}

/// Keeps executors alive for jobs that run after the loop is gone.
private final class Executors: Sendable {
    let actors: LoopSerialExecutor
    let tasks: any TaskExecutor

    init(_ actors: LoopSerialExecutor, _ tasks: any TaskExecutor) {
        self.actors = actors
        self.tasks = tasks
    }
}

/// Closes a handle that holds the object of ours in its `data`, and lets both go when libuv has.
func closeAndRelease(_ pointer: UnsafeMutablePointer<some Any>) {
    uv_close(uvHandle(pointer)) { closed in
        guard let closed else { return }
        Unmanaged<AnyObject>.fromOpaque(closed.pointee.data).release()
        UnsafeMutableRawPointer(closed).deallocate()
    }
}

/// Every handle of libuv begins with the fields of `uv_handle_t`.
func uvHandle(_ pointer: UnsafeMutablePointer<some Any>) -> UnsafeMutablePointer<uv_handle_t> {
    UnsafeMutableRawPointer(pointer).assumingMemoryBound(to: uv_handle_t.self)
}
