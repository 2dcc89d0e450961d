import ApusPrimitives
import ApusService
import ApusTaskLedger

/// What clients have sent, and what they were told about it: the truth that the cluster is held to.
///
/// `@unchecked`: only touched by the world's thread.
final class Submissions: @unchecked Sendable {
    /// A change of settings that was neither made nor refused when it was answered, if it was, may still be made for so long,
    /// and so after the next one: the node that was asked goes on for 8 s, and a voter holds what it was told until the next view.
    static let unconfirmedChangeWindow = Duration.seconds(20)

    /// What became of one task of one request.
    enum Disposition {
        /// No answer yet, or none ever: it may be there or not, under an id that nobody was told.
        case unknown
        case accepted(TaskID)
        /// It may be there or not.
        case unconfirmed(TaskID)
        /// It must not be there.
        case rejected
    }

    struct Sent {
        let task: PlannedTask
        let at: Instant
        var disposition = Disposition.unknown
    }

    /// What is known of a task whose id is known.
    struct KnownTask {
        let serial: String
        let task: PlannedTask
        /// When the request was sent.
        let sentAt: Instant
        /// When the client was told that it is accepted.
        var acceptedAt: Instant?
        var isCancelRequested = false
        /// Changes that clients have asked for.
        var changesRequested = 0
        var firstChangeRequestedAt: Instant?
        /// Not to be started before, as the only change that was ever asked for says.
        var notBefore: Instant?
        var isRetryRequested = false
        var isPurgeRequested = false
        /// When a client was told that it is forgotten.
        var purgedAt: Instant?
        /// What a client was told to have set, if that was the only change that was ever asked for, and when.
        var priority: (value: Priority, at: Instant)?
        /// The latest run that a client was told of, and when.
        var run: UInt32 = 1
        var runReportedAt: Instant?
        /// The first outcome of each run that any client was told. Never iterated.
        var reportedOutcomes: [UInt32: (outcome: ReportedOutcome, at: Instant)] = [:]
    }

    /// Those that clients have submitted.
    let workflows = SubmittedWorkflows()

    let schedules = SubmittedSchedules()

    let topics = SubmittedTopics()
    let pauses = SubmittedPauses()

    /// Serial numbers that were used. Never iterated.
    private(set) var sent: [String: Sent] = [:]
    private var known: [TaskID: KnownTask] = [:]
    /// Under which each was accepted first, by an answer or a run. Never iterated.
    private var idBySerial: [String: TaskID] = [:]
    /// Tasks with the same ordering key, in the order in which they became known.
    private var ordered: [String: [TaskID]] = [:]
    /// In the order in which they became known.
    private(set) var ids: [TaskID] = []
    private(set) var accepted: [TaskID] = []

    /// One that is sent again under its idempotency key is the same one.
    func recordSent(_ serial: String, _ task: PlannedTask, at now: Instant) {
        if sent[serial] == nil { sent[serial] = Sent(task: task, at: now) }
    }

    func ids(orderedBy key: String) -> [TaskID] { ordered[key] ?? [] }

    /// Under which a submission was accepted first.
    func id(of serial: String) -> TaskID? { idBySerial[serial] }

    func recordResponse(_ serial: String, _ disposition: Disposition, at now: Instant) {
        guard sent[serial] != nil else { return }
        sent[serial]?.disposition = disposition
        switch disposition {
        case .accepted(let id):
            registerTask(id, serial)
            if idBySerial[serial] == nil { idBySerial[serial] = id }
            if known[id]?.acceptedAt == nil { accepted.append(id) }
            known[id]?.acceptedAt = now
        case .unconfirmed(let id): registerTask(id, serial)
        case .rejected, .unknown: break
        }
    }

    private func registerTask(_ id: TaskID, _ serial: String) {
        guard known[id] == nil, let sent = sent[serial] else { return }
        known[id] = KnownTask(serial: serial, task: sent.task, sentAt: sent.at)
        if let key = sent.task.spec.orderingKey { ordered[key, default: []].append(id) }
        ids.append(id)
    }

    /// A task that is in a ledger: `spec` tells which one it is.
    /// - Returns: a violation if nobody can have submitted it.
    func checkLedgerTask(
        _ id: TaskID, _ spec: TaskSpec, at now: Instant, isCommitted: Bool = true,
        isExempt: (TaskID) -> Bool = { _ in false }
    ) -> Violation? {
        // `ErrandChecker` judges these.
        if spec.isScenarioTask { return nil }
        if let part = spec.workflow {
            topics.recordLedgerTask(id, spec, at: now)
            return workflows.checkLedgerTask(id, part, at: now)
        }
        if let firing = spec.firing {
            return schedules.checkFiringTask(id, firing, at: now, isCommitted: isCommitted, isExempt: isExempt)
        }
        // Of what it tells is judged in the end: the task that it tells of may become known later.
        if spec.isDelivery { return nil }
        guard let serial = PlannedTask.serial(of: spec), let request = sent[serial] else {
            return Violation(.resurrected, "\(id) is in a ledger, and nobody has submitted it", at: now)
        }
        if case .rejected = request.disposition {
            return Violation(.rejectedButAccepted, "\(id) (\(serial)) is in a ledger; its client was told 503", at: now)
        }
        if request.task.spec.idempotency != nil, isCommitted, let other = idBySerial[serial], other != id {
            guard isExempt(other) else {
                return Violation(.keyTwice, "\(serial) is in ledgers as \(other) and as \(id)", at: now)
            }
        } else if request.task.spec.idempotency == nil, case .accepted(let other) = request.disposition, other != id {
            return Violation(.resurrected, "\(serial) is in ledgers as \(other) and as \(id)", at: now)
        }
        if isCommitted, idBySerial[serial] == nil { idBySerial[serial] = id }
        registerTask(id, serial)
        guard let known = known[id] else { return nil }
        var submitted = known.task.spec
        if known.changesRequested > 0 { submitted.priority = spec.priority }
        if known.isRetryRequested || lastBulkRetry != nil, spec.expiry == nil { submitted.expiry = nil }
        guard submitted == spec else {
            return Violation(.impossibleOutcome, "\(id) is not what was submitted: \(spec)", at: now)
        }
        return nil
    }

    subscript(id: TaskID) -> KnownTask? { known[id] }

    /// When the request was sent first by which this came, be it a task, a workflow or a message.
    func sendTime(_ id: TaskID) -> Instant? {
        known[id]?.sentAt ?? workflows[id]?.sentAt ?? topics.sendTime(id)
    }

    func recordCancelRequest(_ id: TaskID) { known[id]?.isCancelRequested = true }

    /// Customers all of whose tasks somebody has wanted to be cancelled.
    private var bulkCancelledCustomers: Set<String> = []

    func recordCancelRequest(allOf customer: String, at now: Instant) {
        lastChangeRequest = now
        bulkCancelledCustomers.insert(customer)
    }

    func isCancelRequested(_ task: KnownTask) -> Bool {
        task.isCancelRequested || bulkCancelledCustomers.contains(PlannedTask.customer(of: task.serial))
    }

    // MARK: Wishes

    /// When clients have last asked for dead letters to be run again, all of them.
    private(set) var lastBulkRetry: Instant?
    /// When a client has last asked for any change.
    private(set) var lastChangeRequest: Instant?
    /// Tasks that somebody was told have ended without success, in the order in which that became known.
    private(set) var deadLetters: [TaskID] = []

    func recordChangeRequest(_ change: TaskChange, for id: TaskID, at now: Instant) {
        lastChangeRequest = now
        switch change {
        case .change:
            known[id]?.changesRequested += 1
            if known[id]?.firstChangeRequestedAt == nil { known[id]?.firstChangeRequestedAt = now }
            known[id]?.notBefore = nil
            known[id]?.priority = nil
        case .retry: known[id]?.isRetryRequested = true
        case .purge: known[id]?.isPurgeRequested = true
        case .completeExternally, .retryWithPayloads: break
        }
    }

    /// Of which queues somebody has asked to run all dead letters again, or to forget them; nil: of all.
    private var bulkChangedQueues: (retried: Set<String?>, purged: Set<String?>) = ([], [])

    func recordBulkChangeRequest(_ bulkChange: DeadLetterChange, at now: Instant) {
        lastChangeRequest = now
        if bulkChange.isPurge {
            bulkChangedQueues.purged.insert(bulkChange.queue)
        } else {
            lastBulkRetry = now
            bulkChangedQueues.retried.insert(bulkChange.queue)
        }
    }

    /// Whether a client has wanted the dead letters of this queue to be run again.
    private func isBulkRetryRequested(_ queue: String) -> Bool {
        bulkChangedQueues.retried.contains(nil) || bulkChangedQueues.retried.contains(queue)
    }

    /// Whether a client has wanted those of this queue to be forgotten; nil: those of any.
    func isBulkPurgeRequested(_ queue: String?) -> Bool {
        guard let queue else { return !bulkChangedQueues.purged.isEmpty }
        return bulkChangedQueues.purged.contains(nil) || bulkChangedQueues.purged.contains(queue)
    }

    /// A client was told that its change was made.
    func recordConfirmedChange(_ id: TaskID, priority: Priority?, delay: UInt64?, requestedAt: Instant, at now: Instant)
    {
        guard known[id]?.changesRequested == 1 else { return }
        if let priority { known[id]?.priority = (priority, now) }
        if let delay { known[id]?.notBefore = requestedAt + .milliseconds(Int64(delay)) }
    }

    /// A client was told that a dead letter is forgotten.
    func recordPurge(_ id: TaskID, at now: Instant) { known[id]?.purgedAt = now }

    /// A node tells of the task, out of a ledger.
    /// - Returns: a violation if it was purged before this was asked for, or its change is not seen, or a later run was told
    ///   before, or nobody has wished for this one.
    func checkReportedState(
        _ id: TaskID, run: UInt32, isCommitted: Bool, priority: Priority, requestedAt: Instant, at now: Instant
    ) -> Violation? {
        guard let known = known[id] else { return nil }
        if let at = known.purgedAt, at < requestedAt {
            return Violation(.changeLost, "\(id) was purged, and is there", at: now)
        }
        if let (value, at) = known.priority, at < requestedAt, priority != value {
            return Violation(
                .changeLost, "\(id) was given the priority \(value.rawValue), and has \(priority.rawValue)", at: now)
        }
        if let at = known.runReportedAt, at < requestedAt, run < known.run {
            return Violation(.changeLost, "\(id) is told to be in run \(run), and was in run \(known.run)", at: now)
        }
        guard run > known.run else { return nil }
        guard known.isRetryRequested || isBulkRetryRequested(known.task.spec.queue) else {
            return Violation(.changeLost, "\(id) is in run \(run), and nobody has asked for that", at: now)
        }
        guard isCommitted else { return nil }
        self.known[id]?.run = run
        self.known[id]?.runReportedAt = now
        return nil
    }

    /// - Returns: a violation if another outcome of the same run was told before.
    func checkReportedOutcome(_ id: TaskID, _ outcome: ReportedOutcome, at now: Instant) -> Violation? {
        guard let before = known[id]?.reportedOutcomes[outcome.run]?.outcome else {
            known[id]?.reportedOutcomes[outcome.run] = (outcome, now)
            if outcome.status != .completed, known[id] != nil { deadLetters.append(id) }
            return nil
        }
        guard before.contradicts(outcome) else { return nil }
        return Violation(.twoOutcomes, "\(id) was told as \(before), and now as \(outcome)", at: now)
    }
}

/// An outcome as a client sees it.
struct ReportedOutcome: Sendable, CustomStringConvertible {
    let run: UInt32
    let status: TaskStatus
    let finishedAt: Int64?
    var failure: String?
    /// Nil as well if it was not looked at.
    let resultBytes: Int?

    /// Each run has an outcome of its own.
    func contradicts(_ other: ReportedOutcome) -> Bool {
        guard run == other.run else { return false }
        if let mine = resultBytes, let theirs = other.resultBytes, mine != theirs { return true }
        return status != other.status || finishedAt != other.finishedAt || failure != other.failure
    }

    var description: String {
        (run > 1 ? "run \(run): " : "") + "\(status.name) at \(finishedAt.map(String.init) ?? "no time")"
            + (failure.map { " (\($0))" } ?? "")
            + (resultBytes.map { " with \($0) bytes" } ?? "")
    }
}

extension ReportedOutcome {
    /// Nil: it has not ended.
    init?(_ snapshot: TaskSnapshot) {
        guard snapshot.status.isFinal else { return nil }
        self.init(
            run: snapshot.run, status: snapshot.status, finishedAt: snapshot.finishedAt?.milliseconds,
            failure: snapshot.failure?.type,
            resultBytes: snapshot.result?.count ?? snapshot.detached.map { Int($0.byteCount) })
    }

    init?(_ record: TaskRecord) {
        guard record.status.isFinal else { return nil }
        self.init(
            run: record.run, status: record.status, finishedAt: record.finishedAt?.milliseconds,
            failure: record.failure?.type,
            resultBytes: record.result?.byteCount)
    }
}
