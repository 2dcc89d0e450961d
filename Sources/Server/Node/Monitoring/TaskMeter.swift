import ApusPrimitives
import ApusTaskLedger

/// Counts the events of this node's tasks by queue, since the process started.
///
/// Every decision of an owner becomes a journal entry, so the meter counts each entry once, whatever the task's source. The
/// metrics, the history, the queue statistics and the node's status all come from here. Clients choose queue names,
/// so only `limit` queues get their own counters, and the rest share one set. A queue that has had no tasks for a day
/// can be evicted in favor of another.
///
/// After a failover, both the old and the new owner may count the old owner's last entries.
struct TaskMeter: Sendable {
    struct Queue: Sendable {
        let name: String
        /// The last time at which the queue had a task.
        fileprivate(set) var usedAt = Instant(nanoseconds: .min)
        var accepted: UInt64 = 0
        var started: UInt64 = 0
        /// Finished tasks, indexed by the raw value of `TaskStatus`.
        var ended = [UInt64](repeating: 0, count: TaskStatus.allCases.count)
        var attempts = [UInt64](repeating: 0, count: AttemptEnd.allCases.count)
        var waits = Histogram(bounds: [0.005, 0.025, 0.1, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600])
        var runs = Histogram(bounds: [0.005, 0.025, 0.1, 0.5, 1, 5, 15, 60, 300, 1800, 7200])

        init(name: String) { self.name = name }
    }

    enum AttemptEnd: Int, CaseIterable {
        case completed
        case failed
        case timedOut
        /// The node or worker that ran the attempt was lost, or the attempt was released or cancelled.
        case interrupted

        var name: String { self == .timedOut ? "timed_out" : "\(self)" }
    }

    struct Totals: Sendable {
        var accepted: UInt64 = 0
        var completed: UInt64 = 0
        var failed: UInt64 = 0
    }

    /// The label shared by all queues without their own counters, including a queue that is actually named `other`.
    static let other = "other"

    /// The counters of each queue. Index 0 holds the counters shared by all queues that have none of their own.
    private(set) var queues = [Queue(name: Self.other)]
    private(set) var types = TypeMeter()
    private(set) var recent = RecentQueueActivity()
    private(set) var totals = Totals()
    /// The cluster's members. Any other executor is a worker.
    var nodes: Set<NodeName> = []  // Bound: `Limits.members`.
    /// Counted events that the history recorder has not collected yet.
    var historyEvents: [HistoryEvent] = []
    private var indexByName = [Self.other: 0]  // Bound: at most `limit` entries, plus one for `other`.
    private let limit: Int
    private var now: Instant
    /// The earliest time at which any queue could have been idle long enough for its counters to be given to another
    /// queue. Until then, there is no need to search for an idle queue.
    private var nextIdleCheck = Instant.zero
    /// The most recently looked up queue and its index. Cached because consecutive entries usually belong to the same
    /// queue.
    private var last = (name: Self.other, place: 0)

    init(maxMeteredQueues: Int, at now: Instant) {
        self.limit = maxMeteredQueues
        self.now = now
        _ = counterIndex(ofQueue: "default")
    }

    /// Sets the current time. Must be called before counting or looking up anything at that time.
    mutating func advance(to now: Instant) {
        self.now = now
        types.advance(to: now)
    }

    /// Returns the index of the queue's counters, allocating them if there is capacity. Returns 0 for the shared
    /// counters.
    ///
    /// - Parameter hasTasks: Whether the queue has tasks. Only such a queue may take over the counters of an idle
    ///   queue.
    mutating func counterIndex(ofQueue queue: String, hasTasks: Bool = true) -> Int {
        // Bypass the cached lookup if it yielded index 0, the shared counters. Dedicated counters may have become
        // available for this queue since then.
        if queue != last.name || last.place == 0 {
            let index = indexByName[queue] ?? allocateCounterIndex(mayEvictIdleQueue: hasTasks)
            if let index, indexByName[queue] == nil {
                indexByName[queue] = index
                queues[index] = Queue(name: queue)
            }
            last = (queue, index ?? 0)
        }
        if hasTasks { queues[last.place].usedAt = now }
        return last.place
    }

    private mutating func allocateCounterIndex(mayEvictIdleQueue: Bool) -> Int? {
        if queues.count <= limit {
            queues.append(Queue(name: ""))
            return queues.count - 1
        }
        guard mayEvictIdleQueue, now >= nextIdleCheck,
            let idlest = queues.indices.dropFirst().min(by: { queues[$0].usedAt < queues[$1].usedAt })
        else { return nil }
        nextIdleCheck = queues[idlest].usedAt + Limits.idleQueueMetricsTimeout
        guard now > nextIdleCheck else { return nil }
        indexByName[queues[idlest].name] = nil
        return idlest
    }

    /// Counts the task events in journal records.
    ///
    /// - Parameters:
    ///   - timestamp: The wall-clock time at `now`.
    ///   - lookUpTask: Returns a task's state after all of `records` have been applied.
    mutating func countTaskEvents(
        in records: some Sequence<JournalRecord>, at now: Instant, timestamp: Timestamp,
        lookUpTask: (TaskID) -> TaskRecord?
    ) {
        advance(to: now)
        // The tasks that were already counted as finished because one of their dependencies ended. Two dependencies of
        // a task may end in the same batch of records, and the task must be counted only once.
        var endedByParents: Set<TaskID> = []
        for case .entries(_, _, let entries, _) in records {
            for entry in entries {
                switch entry.event {
                case .accepted(let acceptance), .callbackCreated(_, let acceptance): countAcceptedTask(acceptance)
                case .acceptedTogether(let acceptances): for acceptance in acceptances { countAcceptedTask(acceptance) }
                case .leased(let id, let lease):
                    if lease.isStarted, let record = lookUpTask(id) {
                        countAttemptStart(of: record, token: lease.token, at: now)
                    }
                case .started(let id, let token, let start, let silence):
                    // A worker's start is recorded up to its whole run time later.
                    if silence == nil, let record = lookUpTask(id) {
                        countAttemptStart(of: record, token: token, at: now - max(.zero, timestamp - start))
                    }
                case .completed(let id, let token, _, _, let end):
                    guard let record = lookUpTask(id) else { continue }
                    if !record.finishesWithoutAttempt {
                        countAttemptEnd(of: record, token: token, outcome: .completed, at: end)
                    }
                    countFinishedTask(record, status: .completed)
                case .suspended(let id, let token, _, _, let end):
                    if let record = lookUpTask(id) {
                        countAttemptEnd(of: record, token: token, outcome: .completed, at: end)
                    }
                case .rescheduled(let id, let token, let failure, _, let end):
                    if let record = lookUpTask(id) {
                        countAttemptEnd(of: record, token: token, outcome: AttemptEnd(failure), at: end)
                    }
                case .failed(let id, let token, let failure, let executor, let end):
                    guard let record = lookUpTask(id) else { continue }
                    if !record.finishesWithoutAttempt {
                        let outcome = executor == nil ? .interrupted : AttemptEnd(failure)
                        countAttemptEnd(of: record, token: token, outcome: outcome, at: end)
                    }
                    countFinishedTask(record, status: .failed)
                case .interrupted(let id, let token, _, let end, _):
                    if let record = lookUpTask(id) {
                        countAttemptEnd(of: record, token: token, outcome: .interrupted, at: end)
                    }
                case .cancelled(let id, let end):
                    guard let record = lookUpTask(id) else { continue }
                    // If the task was running when it was cancelled, count that attempt as interrupted.
                    if let token = record.finalToken {
                        countAttemptEnd(of: record, token: token, outcome: .interrupted, at: end)
                    }
                    countFinishedTask(record, status: .cancelled)
                // Restored tasks are not counted, because they were accepted in another cluster or long ago.
                case .restored: break
                case .expired(let id, _):
                    if let record = lookUpTask(id) { countFinishedTask(record, status: .expired) }
                case .dependencyEnded(let id, _, _, _):
                    guard let record = lookUpTask(id), record.status.isFinal,
                        record.failure?.type == "dependency_failed",
                        endedByParents.insert(id).inserted
                    else { continue }
                    countFinishedTask(record, status: record.status)
                case .checkpointSaved, .cancelRequested, .duplicateDiscarded, .evicted, .keysRemoved, .changed,
                    .keysBound, .retried,
                    .workflowFailing, .workflowEnded, .resultMoved, .amended, .released, .leaseDeadlineChanged,
                    .logsAttached:
                    break
                }
            }
        }
    }

    private mutating func countAcceptedTask(_ acceptance: Acceptance) {
        guard acceptance.spec.kind.isCounted else { return }
        queues[counterIndex(ofQueue: acceptance.spec.queue)].accepted += 1
        totals.accepted += 1
        recent.update(queue: acceptance.spec.queue, at: now) { $0.arrivals += 1 }
        historyEvents.append(HistoryEvent(.accepted, of: acceptance.spec))
    }

    private mutating func countFinishedTask(_ record: TaskRecord, status: TaskStatus) {
        guard record.spec.kind.isCounted else { return }
        queues[counterIndex(ofQueue: record.spec.queue)].ended[Int(status.rawValue)] += 1
        if status == .completed { totals.completed += 1 }
        if status == .failed { totals.failed += 1 }
        if record.finalToken != nil, record.attempts > 0 {
            recent.update(queue: record.spec.queue, at: now) { $0.completions += 1 }
        }
        historyEvents.append(HistoryEvent(.ended(status), of: record.spec))
    }

    private mutating func countAttemptStart(of record: TaskRecord, token: FencingToken, at start: Instant) {
        let index = counterIndex(ofQueue: record.spec.queue)
        queues[index].started += 1
        // Measure the wait time only on the first attempt of a task that has no dependencies and was not modified after
        // submission. For any other attempt, the time at which the task became ready is unknown.
        guard token.run == 1, token.attempt == record.unstartedLeases + 1, record.changes == 0,
            record.spec.dependencies.isEmpty
        else { return historyEvents.append(HistoryEvent(.started(wait: nil), of: record.spec)) }
        let wait = max(.zero, start - record.enqueuedAt - .milliseconds(Int64(record.spec.delay)))
        queues[index].waits.add(wait)
        recent.update(queue: record.spec.queue, at: now) { $0.waits.add(wait) }
        historyEvents.append(HistoryEvent(.started(wait: wait), of: record.spec))
        types.countFirstStart(taskType: record.spec.type, waitTime: wait)
    }

    private mutating func countAttemptEnd(
        of record: TaskRecord, token: FencingToken, outcome end: AttemptEnd, at time: Timestamp
    ) {
        let (begin, executor) = Self.startAndExecutor(of: token, in: record)
        // Do not count an attempt if the lease was interrupted before the handler started.
        if begin == nil, end == .interrupted { return }
        let index = counterIndex(ofQueue: record.spec.queue)
        queues[index].attempts[end.rawValue] += 1
        let run = end == .interrupted ? nil : begin.map { max(.zero, time - $0) }
        let failure = end == .failed || end == .timedOut ? record.failure : nil
        historyEvents.append(HistoryEvent(.attemptEnded(end, run: run, failure), of: record.spec))
        if begin == nil {
            // The attempt has ended without a recorded start, because the start notification was lost. Count the start
            // now.
            queues[index].started += 1
            historyEvents.append(HistoryEvent(.started(wait: nil), of: record.spec))
        }
        guard let run else { return }
        queues[index].runs.add(run)
        let ranOnWorker = executor.map(nodes.contains) == false
        recent.update(queue: record.spec.queue, at: now) {
            $0.runs.add(run)
            if ranOnWorker { $0.workers.runs.add(run) }
        }
        types.countAttemptEnd(taskType: record.spec.type, hasFailed: end != .completed, runTime: run)
    }

    /// Returns the attempt's start time, which is nil if the owner does not know that it started, and its executor.
    private static func startAndExecutor(of token: FencingToken, in record: TaskRecord) -> (Timestamp?, NodeName?) {
        if token.run == record.run, token.attempt == record.attempts { return (record.startedAt, record.worker) }
        // The requested attempt is not the task's latest one, so it is in the task's attempt history.
        let entry = record.history.entries.last { $0.token == token }
        return (entry?.startedAt, entry?.node)
    }
}

extension TaskMeter.AttemptEnd {
    fileprivate init(_ failure: TaskFailure) { self = failure.type == TaskFailure.timeout ? .timedOut : .failed }
}

extension Limits {
    /// How long a queue must be without tasks before another queue can take over its metrics.
    static let idleQueueMetricsTimeout = Duration.seconds(86_400)
}
