import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The record of all client requests and responses, against which the checkers verify the cluster.
///
/// `@unchecked`: used only on the simulation thread.
final class Submissions: @unchecked Sendable {
    /// How long after its request an unconfirmed settings change may still take effect, possibly even after a later
    /// change. The contacted node retries the change for 8 s, and a voter may then keep the proposed change until the
    /// next view.
    static let unconfirmedChangeWindow = Duration.seconds(20)

    /// The response that a client received for one task of a submission.
    enum Disposition {
        /// No response has arrived. The task may exist under an ID that no client knows.
        case unknown
        case accepted(TaskID)
        /// The commit was not confirmed, so the task may or may not exist.
        case unconfirmed(TaskID)
        /// The task was rejected, and must not exist.
        case rejected
    }

    struct Sent {
        let task: PlannedTask
        let at: Instant
        var disposition = Disposition.unknown
    }

    /// The requests and responses for a submitted task whose ID is known.
    struct KnownTask {
        let serial: String
        let task: PlannedTask
        /// The time at which the submission was first sent.
        let sentAt: Instant
        /// The time at which the client received the acknowledgment. Nil if no acknowledgment has arrived.
        var acceptedAt: Instant?
        var isCancelRequested = false
        /// The number of times that clients have requested to change the task's priority or start time.
        var changesRequested = 0
        var firstChangeRequestedAt: Instant?
        /// The task's earliest allowed start time, as set by a confirmed change request. Nil unless clients requested
        /// exactly one change to the task.
        var notBefore: Instant?
        var isRetryRequested = false
        var isPurgeRequested = false
        /// The time at which a purge of the task was confirmed. Nil if no purge was confirmed.
        var purgedAt: Instant?
        /// The priority that a confirmed change has set, and the time of the confirmation. Nil unless exactly one
        /// change was requested.
        var priority: (value: Priority, at: Instant)?
        /// The highest run number that a response has reported for the task.
        var run: UInt32 = 1
        var runReportedAt: Instant?
        /// The first reported outcome of each run, by run number. Never iterated, because dictionary order is not
        /// deterministic.
        var reportedOutcomes: [UInt32: (outcome: ReportedOutcome, at: Instant)] = [:]
    }

    let workflows = SubmittedWorkflows()

    let schedules = SubmittedSchedules()

    let topics = SubmittedTopics()
    let pauses = SubmittedPauses()

    /// The submitted tasks, by serial number. Never iterated, because dictionary order is not deterministic.
    private(set) var sent: [String: Sent] = [:]
    private var known: [TaskID: KnownTask] = [:]
    /// The first task ID seen for each serial number, in a response or a handler run. Never iterated, because
    /// dictionary order is not deterministic.
    private var idBySerial: [String: TaskID] = [:]
    /// The tasks of each ordering key, in the order in which their IDs became known.
    private var ordered: [String: [TaskID]] = [:]
    /// All task IDs, in the order in which they became known.
    private(set) var ids: [TaskID] = []
    private(set) var accepted: [TaskID] = []

    /// Records a task that a client is about to send. Resending the task under its idempotency key keeps the first
    /// record.
    func recordSentTask(serialNumber serial: String, task: PlannedTask, at now: Instant) {
        if sent[serial] == nil { sent[serial] = Sent(task: task, at: now) }
    }

    func taskIDs(withOrderingKey key: String) -> [TaskID] { ordered[key] ?? [] }

    /// Returns the ID under which the task with this serial number was first accepted, or nil if no ID is known.
    func taskID(forSerial serial: String) -> TaskID? { idBySerial[serial] }

    func recordResponse(serialNumber serial: String, disposition: Disposition, at now: Instant) {
        guard sent[serial] != nil else { return }
        sent[serial]?.disposition = disposition
        switch disposition {
        case .accepted(let id):
            registerTask(id, serialNumber: serial)
            if idBySerial[serial] == nil { idBySerial[serial] = id }
            if known[id]?.acceptedAt == nil { accepted.append(id) }
            known[id]?.acceptedAt = now
        case .unconfirmed(let id): registerTask(id, serialNumber: serial)
        case .rejected, .unknown: break
        }
    }

    private func registerTask(_ id: TaskID, serialNumber serial: String) {
        guard known[id] == nil, let sent = sent[serial] else { return }
        known[id] = KnownTask(serial: serial, task: sent.task, sentAt: sent.at)
        if let key = sent.task.spec.orderingKey { ordered[key, default: []].append(id) }
        ids.append(id)
    }

    /// Matches a task found in a ledger with its submission, using the serial number in `spec`.
    /// - Returns: A violation if the task was never submitted, was rejected, is a duplicate, or differs from its
    ///   submission.
    func checkTaskMatchesSubmission(
        _ id: TaskID, spec: TaskSpec, at now: Instant, isCommitted: Bool = true,
        isExempt: (TaskID) -> Bool = { _ in false }
    ) -> Violation? {
        // `ScenarioChecker` checks scenario tasks.
        if spec.isScenarioTask { return nil }
        // `MessageChecker` checks SQS messages.
        if SQSClients.isMessage(spec) { return nil }
        if spec.workflow != nil {
            topics.recordLedgerTask(id, spec, at: now)
            // Do not match a workflow step with a submission here. Only the workflow's root task carries the workflow
            // name that identifies the submission.
            return nil
        }
        if let firing = spec.firing {
            return schedules.recordAndCheckFiredTask(
                id, firing: firing, at: now, isCommitted: isCommitted, isExempt: isExempt)
        }
        // Skip tasks that deliver callbacks. `CallbackChecker` checks them at the end of the simulation, because the
        // task that a callback reports on may not be known yet.
        if spec.isDelivery { return nil }
        // `TenantChecker` checks these tasks.
        if spec.isTenantTask { return nil }
        guard let serial = PlannedTask.serialNumber(of: spec), let request = sent[serial] else {
            return Violation(.resurrected, "\(id) is in a ledger, but was never submitted", at: now)
        }
        if case .rejected = request.disposition {
            return Violation(
                .rejectedButAccepted, "\(id) (\(serial)) is in a ledger, but its client received 503", at: now)
        }
        if request.task.spec.idempotency != nil, isCommitted, let other = idBySerial[serial], other != id {
            guard isExempt(other) else {
                return Violation(.keyTwice, "\(serial) is in ledgers as both \(other) and \(id)", at: now)
            }
        } else if request.task.spec.idempotency == nil, case .accepted(let other) = request.disposition, other != id {
            return Violation(.resurrected, "\(serial) is in ledgers as both \(other) and \(id)", at: now)
        }
        if isCommitted, idBySerial[serial] == nil { idBySerial[serial] = id }
        registerTask(id, serialNumber: serial)
        guard let known = known[id] else { return nil }
        var submitted = known.task.spec
        if known.changesRequested > 0 { submitted.priority = spec.priority }
        if known.isRetryRequested || lastBulkRetry != nil, spec.expiry == nil { submitted.expiry = nil }
        // A record may hold only a reference to its payload. `PayloadChecker` checks the bytes when they are read.
        var spec = spec
        spec.payload = submitted.payload
        guard submitted == spec else {
            return Violation(.impossibleOutcome, "\(id) differs from what was submitted: \(spec)", at: now)
        }
        return nil
    }

    subscript(id: TaskID) -> KnownTask? { known[id] }

    /// Returns when the request that created this task, workflow or message was first sent, or nil if the ID is
    /// unknown.
    func firstSendTime(of id: TaskID) -> Instant? {
        known[id]?.sentAt ?? workflows[id]?.sentAt ?? topics.firstSendTime(of: id)
    }

    func recordCancelRequest(_ id: TaskID) { known[id]?.isCancelRequested = true }

    /// The customers for which a client has requested a bulk cancellation.
    private var bulkCancelledCustomers: Set<String> = []

    func recordBulkCancelRequest(forCustomer customer: String, at now: Instant) {
        lastChangeRequest = now
        bulkCancelledCustomers.insert(customer)
    }

    func isCancelRequested(_ task: KnownTask) -> Bool {
        task.isCancelRequested || bulkCancelledCustomers.contains(PlannedTask.customerName(forSerial: task.serial))
    }

    // MARK: Task changes

    /// The time of the latest request to retry dead letters in bulk. Nil if there was no such request.
    private(set) var lastBulkRetry: Instant?
    /// The time of the latest request to change, retry or purge tasks, or to cancel tasks in bulk. Nil if there was no
    /// such request.
    private(set) var lastChangeRequest: Instant?
    /// The tasks that were reported as unsuccessful, in the order of the reports.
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

    /// The queues whose dead letters a client has requested to retry or purge in bulk. A nil element means all queues.
    private var bulkChangedQueues: (retried: Set<String?>, purged: Set<String?>) = ([], [])

    func recordBulkChangeRequest(_ bulkChange: DeadLetterChange, at now: Instant) {
        lastChangeRequest = now
        if bulkChange.isPurge {
            bulkChangedQueues.purged.insert(bulkChange.filter.queue)
        } else {
            lastBulkRetry = now
            bulkChangedQueues.retried.insert(bulkChange.filter.queue)
        }
    }

    /// Returns whether a client has requested a bulk retry that covers this queue.
    private func isBulkRetryRequested(forQueue queue: String) -> Bool {
        bulkChangedQueues.retried.contains(nil) || bulkChangedQueues.retried.contains(queue)
    }

    /// Returns whether a client has requested a bulk purge that covers this queue, or any queue if `queue` is nil.
    func isBulkPurgeRequested(forQueue queue: String?) -> Bool {
        guard let queue else { return !bulkChangedQueues.purged.isEmpty }
        return bulkChangedQueues.purged.contains(nil) || bulkChangedQueues.purged.contains(queue)
    }

    /// Records a confirmed change of priority or start time, if it is the only change ever requested for the task.
    func recordConfirmedChange(
        to id: TaskID, priority: Priority?, delayMilliseconds: UInt64?, requestedAt: Instant, at now: Instant
    ) {
        guard known[id]?.changesRequested == 1 else { return }
        if let priority { known[id]?.priority = (priority, now) }
        if let delayMilliseconds { known[id]?.notBefore = requestedAt + .milliseconds(Int64(delayMilliseconds)) }
    }

    /// Records that the purge of a dead letter was confirmed.
    func recordPurge(_ id: TaskID, at now: Instant) { known[id]?.purgedAt = now }

    /// Checks the run number and priority that a node reports for a task, and records the run number if it is new and
    /// committed.
    /// - Returns: A violation if the task was purged before the request, or a confirmed change is missing. Also a
    ///   violation if the run number is lower than one reported before, or no client requested this run.
    func checkReportedState(
        _ id: TaskID, run: UInt32, isCommitted: Bool, priority: Priority, requestedAt: Instant, at now: Instant
    ) -> Violation? {
        guard let known = known[id] else { return nil }
        if let at = known.purgedAt, at < requestedAt {
            return Violation(.changeLost, "\(id) was purged, but still exists", at: now)
        }
        if let (value, at) = known.priority, at < requestedAt, priority != value {
            return Violation(
                .changeLost, "\(id) was changed to priority \(value.rawValue), but has \(priority.rawValue)", at: now)
        }
        if let at = known.runReportedAt, at < requestedAt, run < known.run {
            return Violation(.changeLost, "\(id) was reported in run \(run) after run \(known.run)", at: now)
        }
        guard run > known.run else { return nil }
        guard known.isRetryRequested || isBulkRetryRequested(forQueue: known.task.spec.queue) else {
            return Violation(.changeLost, "\(id) is in run \(run), but no retry was requested", at: now)
        }
        guard isCommitted else { return nil }
        self.known[id]?.run = run
        self.known[id]?.runReportedAt = now
        return nil
    }

    /// Records the outcome of a run that was reported to a client.
    /// - Returns: A violation if a different outcome was reported for the same run before.
    func recordAndCheckOutcome(of id: TaskID, outcome: ReportedOutcome, at now: Instant) -> Violation? {
        guard let before = known[id]?.reportedOutcomes[outcome.run]?.outcome else {
            known[id]?.reportedOutcomes[outcome.run] = (outcome, now)
            if outcome.status != .completed, known[id] != nil { deadLetters.append(id) }
            return nil
        }
        guard before.contradicts(outcome) else { return nil }
        return Violation(.twoOutcomes, "\(id) was reported as \(before), and now as \(outcome)", at: now)
    }
}

/// The outcome of one run of a task, as a client sees it.
struct ReportedOutcome: Sendable, CustomStringConvertible {
    let run: UInt32
    let status: TaskStatus
    let finishedAt: Int64?
    var failure: String?
    /// The size of the result. Nil if the task has no result, or the size is unknown.
    let resultBytes: Int?

    /// Returns whether both outcomes belong to the same run and differ.
    func contradicts(_ other: ReportedOutcome) -> Bool {
        guard run == other.run else { return false }
        if let mine = resultBytes, let theirs = other.resultBytes, mine != theirs { return true }
        return status != other.status || finishedAt != other.finishedAt || failure != other.failure
    }

    var description: String {
        (run > 1 ? "run \(run): " : "") + "\(status.name) at \(finishedAt.map(String.init) ?? "an unknown time")"
            + (failure.map { " (\($0))" } ?? "")
            + (resultBytes.map { " with \($0) bytes" } ?? "")
    }
}

extension ReportedOutcome {
    /// Creates the outcome of a task from its snapshot. Returns nil if the task has not finished.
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
