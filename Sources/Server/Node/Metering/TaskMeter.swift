import ApusPrimitives
import ApusTaskLedger

/// What has happened to the tasks of this node's ledgers since its process began, by queue.
///
/// Whatever an owner decides becomes an entry for its journal, so the entries are what is counted, once each. `limit` queues have counts
/// of their own, and all others one together: names of queues come from clients. One without tasks for a day makes room for another.
///
/// After a takeover the last entries of the owner before may be counted by both.
struct TaskMeter: Sendable {
    struct Queue: Sendable {
        let name: String
        /// When it last had a task.
        fileprivate(set) var usedAt = Instant(nanoseconds: .min)
        var accepted: UInt64 = 0
        var started: UInt64 = 0
        /// By the status's raw value.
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
        /// Its executor was lost, or it was given back or cancelled.
        case interrupted

        var name: String { self == .timedOut ? "timed_out" : "\(self)" }
    }

    /// The name of all that have no counts of their own; a queue of this name is among them.
    static let other = "other"

    /// The first one is `other`.
    private(set) var queues = [Queue(name: Self.other)]
    private(set) var types = TypeMeter()
    /// What was noted, until the history takes it.
    var facts: [PastFact] = []
    private var places = [Self.other: 0]  // Bound: `limit`.
    private let limit: Int
    private var now = Instant.zero
    /// No queue is idle before that, as far as was looked.
    private var nextLook = Instant.zero
    /// Most entries are of the same queue as the one before.
    private var last = (name: Self.other, place: 0)

    init(limit: Int) {
        self.limit = limit
        _ = place(of: "default")
    }

    /// Before anything is noted or looked up of that moment.
    mutating func advance(to now: Instant) {
        self.now = now
        types.advance(to: now)
    }

    /// Gives the queue counts of its own, if there is room.
    ///
    /// - Parameter isUsed: it has tasks. Others take no place that was ever taken.
    mutating func place(of queue: String, isUsed: Bool = true) -> Int {
        // Without a place it may get one now.
        if queue != last.name || last.place == 0 {
            let place = places[queue] ?? freePlace(isUsed: isUsed)
            if let place, places[queue] == nil {
                places[queue] = place
                queues[place] = Queue(name: queue)
            }
            last = (queue, place ?? 0)
        }
        if isUsed { queues[last.place].usedAt = now }
        return last.place
    }

    private mutating func freePlace(isUsed: Bool) -> Int? {
        if queues.count <= limit {
            queues.append(Queue(name: ""))
            return queues.count - 1
        }
        guard isUsed, now >= nextLook,
            let idlest = queues.indices.dropFirst().min(by: { queues[$0].usedAt < queues[$1].usedAt })
        else { return nil }
        nextLook = queues[idlest].usedAt + Limits.idleSeries
        guard now > nextLook else { return nil }
        places[queues[idlest].name] = nil
        return idlest
    }

    /// - Parameter task: as it is after all of these entries.
    mutating func note(_ records: some Sequence<JournalRecord>, at now: Instant, task: (TaskID) -> TaskRecord?) {
        advance(to: now)
        // Two parents may have ended at once.
        var endedByParents: Set<TaskID> = []
        for case .entries(_, _, let entries, _) in records {
            for entry in entries {
                switch entry.event {
                case .accepted(let acceptance), .calledBack(_, let acceptance): accepted(acceptance)
                case .acceptedTogether(let acceptances): for acceptance in acceptances { accepted(acceptance) }
                case .leased(let id, let lease):
                    if lease.isStarted, let record = task(id) { started(record, lease.token, at: now) }
                case .started(let id, let token, _, let silence):
                    if silence == nil, let record = task(id) { started(record, token, at: now) }
                case .completed(let id, let token, _, _, let end):
                    guard let record = task(id) else { continue }
                    if !record.spec.isWait { attemptEnded(record, token, .completed, at: end) }
                    ended(record, .completed)
                case .suspended(let id, let token, _, _, let end):
                    if let record = task(id) { attemptEnded(record, token, .completed, at: end) }
                case .rescheduled(let id, let token, let failure, _, let end):
                    if let record = task(id) { attemptEnded(record, token, AttemptEnd(failure), at: end) }
                case .failed(let id, let token, let failure, let executor, let end):
                    guard let record = task(id) else { continue }
                    attemptEnded(record, token, executor == nil ? .interrupted : AttemptEnd(failure), at: end)
                    ended(record, .failed)
                case .interrupted(let id, let token, _, let end):
                    if let record = task(id) { attemptEnded(record, token, .interrupted, at: end) }
                case .cancelled(let id, let end):
                    guard let record = task(id) else { continue }
                    // Of the attempt that was asked to stop, if there was one.
                    if let token = record.finalToken { attemptEnded(record, token, .interrupted, at: end) }
                    ended(record, .cancelled)
                // It arrived, and perhaps ended, in another cluster or long ago.
                case .restored: break
                case .expired(let id, _):
                    if let record = task(id) { ended(record, .expired) }
                case .dependencyEnded(let id, _, _, _):
                    guard let record = task(id), record.status.isFinal, record.failure?.type == "dependency_failed",
                        endedByParents.insert(id).inserted
                    else { continue }
                    ended(record, record.status)
                case .saved, .cancelRequested, .duplicateDiscarded, .forgotten, .changed, .bound, .retried,
                    .workflowFailing, .workflowEnded, .resultMoved, .amended, .released:
                    break
                }
            }
        }
    }

    // A workflow is no task: it is in no queue, and nobody runs it.

    private mutating func accepted(_ acceptance: Acceptance) {
        guard !acceptance.spec.isWorkflow else { return }
        queues[place(of: acceptance.spec.queue)].accepted += 1
        facts.append(PastFact(.accepted, of: acceptance.spec))
    }

    private mutating func ended(_ record: TaskRecord, _ status: TaskStatus) {
        guard !record.spec.isWorkflow else { return }
        queues[place(of: record.spec.queue)].ended[Int(status.rawValue)] += 1
        facts.append(PastFact(.ended(status), of: record.spec))
    }

    private mutating func started(_ record: TaskRecord, _ token: Token, at now: Instant) {
        let place = place(of: record.spec.queue)
        queues[place].started += 1
        // Of what waited for other tasks, or was changed, nobody knows how long it has been ready.
        guard token.run == 1, token.attempt == record.idleLeases + 1, record.changes == 0,
            record.spec.dependencies.isEmpty
        else { return facts.append(PastFact(.started(wait: nil), of: record.spec)) }
        let wait = max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay)))
        queues[place].waits.add(wait)
        facts.append(PastFact(.started(wait: wait), of: record.spec))
        types.started(record.spec.type, after: wait)
    }

    private mutating func attemptEnded(
        _ record: TaskRecord, _ token: Token, _ end: AttemptEnd, at time: Timestamp
    ) {
        let begin = Self.begin(of: token, record)
        // A lease that ends before anybody has begun is no attempt.
        if begin == nil, end == .interrupted { return }
        let place = place(of: record.spec.queue)
        queues[place].attempts[end.rawValue] += 1
        let run = end == .interrupted ? nil : begin.map { max(.zero, time - $0) }
        let failure = end == .failed || end == .timedOut ? record.failure : nil
        facts.append(PastFact(.attemptEnded(end, run: run, failure), of: record.spec))
        if begin == nil {
            // The message that it had begun was lost.
            queues[place].started += 1
            facts.append(PastFact(.started(wait: nil), of: record.spec))
        }
        guard let run else { return }
        queues[place].runs.add(run)
        types.ended(record.spec.type, hasFailed: end != .completed, after: run)
    }

    /// Nil: it never began, as far as the owner knows.
    private static func begin(of token: Token, _ record: TaskRecord) -> Timestamp? {
        if token.run == record.run, token.attempt == record.attempts { return record.startedAt }
        // The next one was given out in the same turn.
        return record.history.steps.last { $0.token == token }?.startedAt
    }
}

extension TaskMeter.AttemptEnd {
    fileprivate init(_ failure: TaskFailure) { self = failure.type == "timeout" ? .timedOut : .failed }
}

extension Limits {
    /// A queue without tasks for so long gives its metrics to another one.
    static let idleSeries = Duration.seconds(86_400)
}
