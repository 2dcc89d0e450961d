import ApusPrimitives
import ApusTaskLedger

/// Counts the events of this node's tasks by queue, since the process started.
///
/// Every decision of an owner becomes a journal entry, so the meter counts each entry once. Clients choose queue names,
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
        /// The executor was lost, or the attempt was released or cancelled.
        case interrupted

        var name: String { self == .timedOut ? "timed_out" : "\(self)" }
    }

    /// The label shared by all queues without their own counters, including a queue that is actually named `other`.
    static let other = "other"

    /// The counters of each queue. Index 0 is `other`.
    private(set) var queues = [Queue(name: Self.other)]
    private(set) var types = TypeMeter()
    /// Counted events that the history recorder has not collected yet.
    var historyEvents: [HistoryEvent] = []
    private var indexByName = [Self.other: 0]  // Bound: `limit`.
    private let limit: Int
    private var now = Instant.zero
    /// The earliest time at which any queue can become idle, as of the last check.
    private var nextIdleCheck = Instant.zero
    /// Caches the last lookup, because consecutive entries usually belong to the same queue.
    private var last = (name: Self.other, place: 0)

    init(limit: Int) {
        self.limit = limit
        _ = queueIndex(of: "default")
    }

    /// Sets the current time. Must be called before counting or looking up anything at that time.
    mutating func advance(to now: Instant) {
        self.now = now
        types.advance(to: now)
    }

    /// Returns the index of the queue's counters, allocating them if there is capacity. Returns 0 for the shared
    /// counters.
    ///
    /// - Parameter isUsed: Whether the queue has tasks. A queue without tasks never evicts another queue.
    mutating func queueIndex(of queue: String, isUsed: Bool = true) -> Int {
        // A queue that shares index 0 may get its own counters now.
        if queue != last.name || last.place == 0 {
            let index = indexByName[queue] ?? allocateIndex(isUsed: isUsed)
            if let index, indexByName[queue] == nil {
                indexByName[queue] = index
                queues[index] = Queue(name: queue)
            }
            last = (queue, index ?? 0)
        }
        if isUsed { queues[last.place].usedAt = now }
        return last.place
    }

    private mutating func allocateIndex(isUsed: Bool) -> Int? {
        if queues.count <= limit {
            queues.append(Queue(name: ""))
            return queues.count - 1
        }
        guard isUsed, now >= nextIdleCheck,
            let idlest = queues.indices.dropFirst().min(by: { queues[$0].usedAt < queues[$1].usedAt })
        else { return nil }
        nextIdleCheck = queues[idlest].usedAt + Limits.idleQueueMetricsTimeout
        guard now > nextIdleCheck else { return nil }
        indexByName[queues[idlest].name] = nil
        return idlest
    }

    /// Counts the events in the records.
    ///
    /// - Parameter task: Returns a task's state after all of these records.
    mutating func countTaskEvents(
        in records: some Sequence<JournalRecord>, at now: Instant, task: (TaskID) -> TaskRecord?
    ) {
        advance(to: now)
        // Two parents may finish at once, but their dependent task must count only once.
        var endedByParents: Set<TaskID> = []
        for case .entries(_, _, let entries, _) in records {
            for entry in entries {
                switch entry.event {
                case .accepted(let acceptance), .callbackCreated(_, let acceptance): countAccepted(acceptance)
                case .acceptedTogether(let acceptances): for acceptance in acceptances { countAccepted(acceptance) }
                case .leased(let id, let lease):
                    if lease.isStarted, let record = task(id) { countStarted(record, lease.token, at: now) }
                case .started(let id, let token, _, let silence):
                    if silence == nil, let record = task(id) { countStarted(record, token, at: now) }
                case .completed(let id, let token, _, _, let end):
                    guard let record = task(id) else { continue }
                    if !record.spec.isExternalWait { countAttemptEnd(record, token, .completed, at: end) }
                    countFinished(record, .completed)
                case .suspended(let id, let token, _, _, let end):
                    if let record = task(id) { countAttemptEnd(record, token, .completed, at: end) }
                case .rescheduled(let id, let token, let failure, _, let end):
                    if let record = task(id) { countAttemptEnd(record, token, AttemptEnd(failure), at: end) }
                case .failed(let id, let token, let failure, let executor, let end):
                    guard let record = task(id) else { continue }
                    countAttemptEnd(record, token, executor == nil ? .interrupted : AttemptEnd(failure), at: end)
                    countFinished(record, .failed)
                case .interrupted(let id, let token, _, let end):
                    if let record = task(id) { countAttemptEnd(record, token, .interrupted, at: end) }
                case .cancelled(let id, let end):
                    guard let record = task(id) else { continue }
                    // Count the attempt that the cancellation stopped, if there was one.
                    if let token = record.finalToken { countAttemptEnd(record, token, .interrupted, at: end) }
                    countFinished(record, .cancelled)
                // A restored task was accepted, and may have finished, in another cluster or long ago.
                case .restored: break
                case .expired(let id, _):
                    if let record = task(id) { countFinished(record, .expired) }
                case .dependencyEnded(let id, _, _, _):
                    guard let record = task(id), record.status.isFinal, record.failure?.type == "dependency_failed",
                        endedByParents.insert(id).inserted
                    else { continue }
                    countFinished(record, record.status)
                case .checkpointSaved, .cancelRequested, .duplicateDiscarded, .evicted, .changed, .keysBound, .retried,
                    .workflowFailing, .workflowEnded, .resultMoved, .amended, .released:
                    break
                }
            }
        }
    }

    // Workflows are not counted, because they belong to no queue and never run.

    private mutating func countAccepted(_ acceptance: Acceptance) {
        guard !acceptance.spec.isWorkflow else { return }
        queues[queueIndex(of: acceptance.spec.queue)].accepted += 1
        historyEvents.append(HistoryEvent(.accepted, of: acceptance.spec))
    }

    private mutating func countFinished(_ record: TaskRecord, _ status: TaskStatus) {
        guard !record.spec.isWorkflow else { return }
        queues[queueIndex(of: record.spec.queue)].ended[Int(status.rawValue)] += 1
        historyEvents.append(HistoryEvent(.ended(status), of: record.spec))
    }

    private mutating func countStarted(_ record: TaskRecord, _ token: FencingToken, at now: Instant) {
        let index = queueIndex(of: record.spec.queue)
        queues[index].started += 1
        // The wait is measured only for a first attempt. It is unknown when a changed task or a task with dependencies
        // became ready.
        guard token.run == 1, token.attempt == record.unstartedLeases + 1, record.changes == 0,
            record.spec.dependencies.isEmpty
        else { return historyEvents.append(HistoryEvent(.started(wait: nil), of: record.spec)) }
        let wait = max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay)))
        queues[index].waits.add(wait)
        historyEvents.append(HistoryEvent(.started(wait: wait), of: record.spec))
        types.countStarted(record.spec.type, after: wait)
    }

    private mutating func countAttemptEnd(
        _ record: TaskRecord, _ token: FencingToken, _ end: AttemptEnd, at time: Timestamp
    ) {
        let begin = Self.startTime(of: token, record)
        // A lease that ends before its handler starts is not an attempt.
        if begin == nil, end == .interrupted { return }
        let index = queueIndex(of: record.spec.queue)
        queues[index].attempts[end.rawValue] += 1
        let run = end == .interrupted ? nil : begin.map { max(.zero, time - $0) }
        let failure = end == .failed || end == .timedOut ? record.failure : nil
        historyEvents.append(HistoryEvent(.attemptEnded(end, run: run, failure), of: record.spec))
        if begin == nil {
            // The start notification was lost, so count the start now.
            queues[index].started += 1
            historyEvents.append(HistoryEvent(.started(wait: nil), of: record.spec))
        }
        guard let run else { return }
        queues[index].runs.add(run)
        types.countAttemptEnd(record.spec.type, hasFailed: end != .completed, after: run)
    }

    /// Returns the attempt's start time, or nil if the owner does not know that it started.
    private static func startTime(of token: FencingToken, _ record: TaskRecord) -> Timestamp? {
        if token.run == record.run, token.attempt == record.attempts { return record.startedAt }
        // The next attempt was leased in the same turn, so this one is already in the task's history.
        return record.history.steps.last { $0.token == token }?.startedAt
    }
}

extension TaskMeter.AttemptEnd {
    fileprivate init(_ failure: TaskFailure) { self = failure.type == "timeout" ? .timedOut : .failed }
}

extension Limits {
    /// How long a queue must be without tasks before another queue can take over its metrics.
    static let idleQueueMetricsTimeout = Duration.seconds(86_400)
}
