import ApusEventLoop
import ApusPrimitives

/// The FIFO run queue of a `VirtualProcess`, together with the jobs that are deferred to the end of the current event
/// loop turn.
struct VirtualJobQueue {
    enum Job {
        case task(UnownedJob, VirtualProcess.ExecutorKind)
        case action(() -> Void)
        /// A queue entry that runs all jobs deferred to this phase at the end of the event loop turn. This includes
        /// jobs that were deferred after the entry was enqueued.
        case turnEnd(TurnPhase)
    }

    /// The enqueued jobs in order. Jobs before `head` have already been taken, and stay in the array until it is
    /// compacted.
    private var jobs: [Job] = []
    private var head = 0
    private var turnEnd = TurnEnd()
    /// The true time since which jobs have been waiting in `turnEnd`.
    private var turnEndSince = Instant.zero
    /// The number of jobs that will never run.
    private(set) var droppedCount = 0

    /// Whether no job is ready to run. Jobs deferred to the end of the event loop turn are not counted until they have
    /// been moved to the run queue.
    var isEmpty: Bool { head >= jobs.count }

    mutating func append(_ job: Job) { jobs.append(job) }

    mutating func takeNext() -> Job? {
        guard !isEmpty else { return nil }
        head += 1
        return jobs[head - 1]
    }

    /// Frees the jobs that were already taken, if the queue is empty or more than 1,024 such jobs have accumulated.
    mutating func compact() {
        if head == jobs.count {
            jobs.removeAll(keepingCapacity: jobs.count <= 1024)
            head = 0
        } else if head > 1024 {
            releaseFinishedJobs()
        }
    }

    mutating func releaseFinishedJobs() {
        jobs.removeSubrange(..<head)
        head = 0
    }

    mutating func recordDroppedJob() { droppedCount += 1 }

    mutating func dropAll() {
        droppedCount += jobs.count
        jobs = []
    }

    // MARK: End of the turn

    mutating func addTurnEndJob(_ job: @escaping () -> Void, to phase: TurnPhase, at now: Instant) {
        if turnEnd.nextPhase == nil { turnEndSince = now }
        turnEnd.add(job, to: phase)
    }

    /// Enqueues jobs that were deferred to the end of the event loop turn. These jobs run in phases, and normally the
    /// next phase is enqueued only when the run queue is empty. Once the jobs have waited for `TurnEnd.maxDelay`, all
    /// phases are enqueued regardless.
    mutating func enqueueDueTurnEndPhases(at now: Instant) {
        guard let next = turnEnd.nextPhase else { return }
        let isOverdue = now - turnEndSince >= TurnEnd.maxDelay
        guard isOverdue || head == jobs.count else { return }
        if isOverdue { turnEndSince = now }
        for phase in isOverdue ? TurnPhase.allCases : [next] { jobs.append(.turnEnd(phase)) }
    }

    mutating func enqueueAllTurnEndJobs() {
        for job in turnEnd.takeAll() { jobs.append(.action(job)) }
    }

    mutating func takeTurnEndJobs(of phase: TurnPhase) -> [() -> Void] { turnEnd.takeJobs(of: phase) }
}
