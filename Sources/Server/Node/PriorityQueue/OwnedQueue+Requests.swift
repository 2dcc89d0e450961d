import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Handles submissions, lookups and cancellations from clients and peers.
extension OwnedQueue {
    // MARK: Submission

    func submit(_ specs: [TaskSpec]) async -> Result<[AcceptedTask], OwnerRejection> {
        await withCheckedContinuation { continuation in
            acceptTasks(specs, ids: nil) { continuation.resume(returning: $0) }
        }
    }

    /// Accepts tasks into this node's ledger, and calls `completion` once they are committed. Fails with `notAnOwner`
    /// if the node cannot own tasks now, and with `unconfirmed` if the commit is uncertain.
    ///
    /// - Parameter ids: The IDs to give the tasks, or nil to generate new IDs.
    func acceptTasks(
        _ specs: [TaskSpec], ids: [TaskID]?, _ completion: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        guard !isStopped, !isDraining, !owner.isPaused, !linkProber.isIsolated,
            placement.hasMinimumReplicas(owner.home, on: self)
        else {
            return completion(.failure(.notAnOwner))
        }
        // Reject new tasks when the disk is nearly full, because the remaining space is reserved for the outcomes of
        // running tasks.
        guard !node.isDiskFull else { return completion(.failure(.diskFull)) }
        guard !node.isDiskCongested else {
            logDiskCongestion()
            return completion(.failure(.full))
        }
        do throws(OwnerRejection) {
            guard specs.count <= Limits.acceptedPerTurn || specs[0].kind == .workflow else {
                let made = try owner.reserveCapacityAndIDs(
                    for: specs, microsecondsSinceEpoch: node.scheduler.microsecondsSince1970)
                batches.enqueueBatch(specs, ids: ids ?? made, ledger: owner.home, completion: completion)
                recordSubmission(of: specs)
                return scheduleTurn()
            }
            let request = commits.nextRequestNumber()
            let ids = try owner.submit(
                specs, ids: ids, requestID: request, at: node.now,
                microsecondsSinceEpoch: node.scheduler.microsecondsSince1970)
            recordSubmission(of: specs)
            placement.whenReplicated(requestNumber: request, in: owner.home, on: self) { isCommitted in
                completion(isCommitted ? .success(self.makeReceipts(for: ids)) : .failure(.unconfirmed(ids)))
            }
            scheduleTurn()
        } catch {
            completion(.failure(error))
        }
    }

    func recordSubmission(of specs: [TaskSpec]) {
        workers.notifier.quickWorkers.recordSubmission(of: specs, on: self)
        rollbackPeriod.recordSubmission()
    }

    /// Logs that tasks are being rejected because the disk is too slow. Clients see only a retryable capacity error, so
    /// the operator needs this log line to find the cause.
    func logDiskCongestion() {
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .disk,
            effect:
                "new tasks are rejected until the disk catches up; use a faster disk, or start the node with `--sync interval`"
        )
    }

    func makeReceipts(for ids: some Collection<TaskID>) -> [AcceptedTask] {
        let holders = owner.homeLedgerReplicaNodes()
        let wanted = Int(view?.settings.copies ?? 1)
        let durability: AcceptedTask.Durability =
            wanted <= 1 ? .local : holders.count >= wanted ? .replicated : .degraded
        return ids.map { id in
            AcceptedTask(
                id: id, status: owner.task(id).map(statusOnReceipt) ?? .pending, owner: node.name,
                durability: durability,
                holders: holders, createdAt: id.createdAt)
        }
    }

    /// Returns the task status to report in the response to a submission. A very short task may already be completed
    /// when its submission commits. Such a task is still reported as unfinished, because the response carries no result
    /// and the client must fetch the task to get it.
    private func statusOnReceipt(_ record: TaskRecord) -> TaskStatus {
        (record.status == .completed ? record.withoutOutcome : recordVisibleToClients(record)).status
    }

    /// Accepts tasks that a full or draining node forwarded, under the IDs that the sender chose.
    func acceptForwardedTasks(_ specs: [TaskSpec], ids: [TaskID], reply: @escaping @Sendable (ForwardReply?) -> Void) {
        acceptTasks(specs, ids: ids) { [self] result in
            switch result {
            case .success(let tasks): reply(.accepted(tasks.map(\.id), holders: tasks.first?.holders ?? []))
            case .failure(.full):
                reply(
                    .full(
                        fitting: UInt32(clamping: acceptableTaskCount(of: specs)),
                        retryAfter: UInt32(clamping: owner.secondsUntilCapacity(for: specs))))
            case .failure(.queueFull):
                reply(.queueFull(fitting: UInt32(clamping: owner.prefixLengthWithinQueueLimits(of: specs))))
            case .failure(.diskFull): reply(.diskFull(directory: node.configuration.dataDirectory))
            case .failure(.notAnOwner): reply(.unavailable)
            // Whether the tasks were committed is unknown, because they may survive on a replica. The forwarding node
            // treats nil as an unknown outcome.
            case .failure(.unconfirmed): reply(nil)
            }
        }
    }

    /// Returns how many of these tasks, counted from the first, this node can accept. Returns 0 while the journal is
    /// congested.
    func acceptableTaskCount(of specs: [TaskSpec]) -> Int {
        node.isDiskCongested ? 0 : owner.prefixLengthWithinCapacity(of: specs)
    }

    func secondsUntilCapacityIsAvailable(for specs: [TaskSpec]) -> Int { owner.secondsUntilCapacity(for: specs) }

    /// Generates IDs for tasks that another node's ledger will accept.
    func makeTaskIDs(for ledger: LedgerID, count: Int) -> [TaskID] {
        owner.makeTaskIDs(for: ledger, count: count, microsecondsSinceEpoch: node.scheduler.microsecondsSince1970)
    }

    // MARK: Workers

    func hasReadyTask(for interest: OfferInterest) -> Bool {
        owner.readyCount > 0 && owner.hasReadyTask(among: interest.types, inQueues: interest.queues)
    }

    /// See `QuickWorkers.awaitAccumulatedTasks`.
    func awaitAccumulatedTasks(for entry: WaitingWorkers.Entry) async {
        await withCheckedContinuation { continuation in
            workers.notifier.quickWorkers.awaitAccumulatedTasks(for: entry, readyCount: owner.readyCount) {
                continuation.resume()
            }
        }
    }

    // MARK: Lookup and cancellation

    func lookUpTask(_ id: TaskID, waitingUpTo timeout: Duration, reply: @escaping @Sendable (LookupReply) -> Void) {
        guard let record = owner.clientTask(id) else {
            if isAuthoritative, owner.hasEvicted(id) { return reply(.evicted) }
            if node.replicas.onLoop({ $0.isRecoveringTask(id) }) { return reply(.unsettled) }
            return reply(.unknown(viewNumber: servesAllAssignedLedgers ? view?.number ?? 0 : 0))
        }
        // Do not report the task's state unless a majority of the voters has recently confirmed this node. Another node
        // may have taken over the task, and may already have reported a later state to clients.
        guard isAuthoritative else { return reply(.unsettled) }
        if record.spec.workflow != nil, owner.isKeptOnlyForWorkflow(record, at: maintenance.wallClock) {
            return reply(.evicted)
        }
        let sendReply: OutcomeWaiters.Completion = { [self] latest in
            if latest == nil, owner.task(id) == nil { return reply(.unknown(viewNumber: 0)) }
            reply(latest.map { record in .found(owner.recordWithLatestProgress(record)) } ?? .unsettled)
        }
        guard timeout > .zero, !record.status.isFinal, owner.isVisible(record) else {
            return replyOnceOutcomeIsCommitted(of: id, sendReply)
        }
        workers.notifier.quickWorkers.recordUrgentWork(on: self)
        // The timeout may pass between the end of the task and the commit of its outcome.
        outcomeWaiters.addWaiter(for: id, timeout: timeout, completion: sendReply) { [self] in
            replyOnceOutcomeIsCommitted(of: id, sendReply)
        }
    }

    /// Whether this node actually holds every ledger that the view assigns to its name. False if, for example, the node
    /// lost its disk. A task that is not found on this node may then still exist.
    private var servesAllAssignedLedgers: Bool {
        view?.ledgers.allSatisfy { $0.primary.name != node.name || owner.term(of: $0.id) != nil } ?? false
    }

    /// Returns the task as clients may see it, without an outcome that is not committed yet (rule R5).
    func recordVisibleToClients(_ record: TaskRecord) -> TaskRecord {
        owner.isVisible(record) ? record : record.withoutOutcome
    }

    /// Replies with the task's record. If the task has an uncommitted outcome, waits for the commit first. The reply is
    /// nil if the task is not on this node or the commit times out.
    func replyOnceOutcomeIsCommitted(of id: TaskID, _ reply: @escaping (TaskRecord?) -> Void) {
        guard let record = owner.task(id), !owner.isVisible(record) else { return reply(owner.task(id)) }
        commitDelayedEntries()
        outcomeWaiters.addWaiter(for: id, timeout: Limits.outcomeCommitTimeout, completion: reply) { [self] in
            reply(owner.task(id).flatMap { owner.isVisible($0) ? $0 : nil })
        }
    }

    func cancel(_ id: TaskID, _ reply: @escaping @Sendable (CancelReply) -> Void) {
        let number = commits.nextRequestNumber()
        let decision = owner.cancel(id, requestID: number, timestamp: node.timestamp, into: &effects)
        let sendReply = { (record: TaskRecord?) in reply(CancelReply(decision: decision, record: record)) }
        switch decision {
        case .cancelled, .requested:
            // Reply once the cancellation is committed. If the commit fails, another node owns the task now, so the
            // reply contains no task record.
            whenCommitted(requestNumber: number) { isCommitted in
                if isCommitted { self.replyOnceOutcomeIsCommitted(of: id, sendReply) } else { sendReply(nil) }
            }
            scheduleTurn()
        case .finished, .unknown: replyOnceOutcomeIsCommitted(of: id, sendReply)
        }
    }

    /// Returns a number from the queue's seeded random generator, which keeps simulator runs reproducible.
    func nextRandomNumber() -> UInt64 { owner.nextRandomNumber() }
}

extension Limits {
    /// The maximum number of tasks from one batch that are accepted in one event loop turn.
    static let acceptedPerTurn = 250
    /// How long a read waits for a task's uncommitted outcome to commit.
    static let outcomeCommitTimeout = Duration.seconds(2)
    /// How long a request waits for its commit. The timeout rarely expires, because an unresponsive secondary is
    /// replaced much sooner.
    static let commitDeadline = Duration.seconds(10)
    /// The longest time that a draining node delays its handover for uncommitted requests. It allows for the replacement
    /// of a replica that does not respond.
    static let drainCommitTimeout = Duration.seconds(2)
}
