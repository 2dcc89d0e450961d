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

    /// Accepts tasks into this node's ledger, and calls `done` once they are committed. Fails with `notAnOwner` if the
    /// node cannot own tasks now, and with `unconfirmed` if the commit is uncertain.
    func acceptTasks(
        _ specs: [TaskSpec], ids: [TaskID]?, _ done: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        guard !isDraining, !owner.isPaused, placement.hasMinimumReplicas(owner.home, on: self) else {
            return done(.failure(.notAnOwner))
        }
        // The remaining disk space is reserved for the outcomes of running tasks.
        guard !node.ledgerWriter.isFull else { return done(.failure(.diskFull)) }
        guard !node.ledgerWriter.isCongested else {
            logDiskCongestion()
            return done(.failure(.full))
        }
        do throws(OwnerRejection) {
            guard specs.count <= Limits.acceptedPerTurn || specs[0].isWorkflow else {
                let made = try owner.reserveCapacity(specs, microseconds: node.scheduler.microsecondsSince1970)
                batches.add(specs, ids: ids ?? made, to: owner.home, done)
                return scheduleTurn()
            }
            let request = commits.nextRequestNumber()
            let ids = try owner.submit(
                specs, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970)
            placement.whenReplicated(request, in: owner.home, on: self) { isCommitted in
                done(isCommitted ? .success(self.makeReceipts(for: ids)) : .failure(.unconfirmed(ids)))
            }
            scheduleTurn()
        } catch {
            done(.failure(error))
        }
    }

    /// Logs the real cause for the operator. Clients only see a retryable capacity error.
    func logDiskCongestion() {
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .disk,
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

    /// Returns the status for a task's receipt. An inline task finishes in the commit that accepts it, but a receipt
    /// has no result, so the client must fetch the outcome as for any other task.
    private func statusOnReceipt(_ record: TaskRecord) -> TaskStatus {
        (record.status == .completed ? record.withoutOutcome : visibleRecord(record)).status
    }

    /// Accepts tasks that a full or draining node forwarded, under the IDs that the sender chose.
    func handleForwardedTasks(_ specs: [TaskSpec], ids: [TaskID], _ reply: @escaping @Sendable (ForwardReply?) -> Void)
    {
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
            // The tasks may still be adopted. Sending no reply signals to the caller that the outcome is unknown.
            case .failure(.unconfirmed): reply(nil)
            }
        }
    }

    /// Returns how many of these tasks, counted from the first, this node can accept. Returns 0 while the journal is
    /// congested.
    func acceptableTaskCount(of specs: [TaskSpec]) -> Int {
        node.ledgerWriter.isCongested ? 0 : owner.countWithinCapacity(specs)
    }

    func secondsUntilCapacity(for specs: [TaskSpec]) -> Int { owner.secondsUntilCapacity(for: specs) }

    /// Generates IDs for tasks that another node's ledger will accept.
    func makeIDs(for ledger: LedgerID, count: Int) -> [TaskID] {
        owner.makeIDs(for: ledger, count: count, microseconds: node.scheduler.microsecondsSince1970)
    }

    // MARK: Lookup and cancellation

    func lookUpTask(_ id: TaskID, wait limit: Duration, _ reply: @escaping @Sendable (LookupReply) -> Void) {
        guard let record = owner.task(id) else {
            if isAuthoritative, owner.hasEvicted(id) { return reply(.evicted) }
            if node.replicas.isRecovering(id) { return reply(.unsettled) }
            return reply(.unknown(viewNumber: servesAllAssignedLedgers ? view?.number ?? 0 : 0))
        }
        // A paused or partitioned node may have been replaced, and the new owner may already have served a later state.
        guard isAuthoritative else { return reply(.unsettled) }
        if record.spec.workflow != nil, owner.isKeptOnlyForWorkflow(record, at: maintenance.wallClock) {
            return reply(.evicted)
        }
        let isEnding = !owner.isVisible(record)
        guard isEnding || !record.status.isFinal && limit > .zero else {
            return reply(.found(owner.recordWithLatestProgress(record)))
        }
        waitForOutcome(of: id, atMost: isEnding ? max(limit, Limits.outcomeCommitTimeout) : limit) { [self] latest in
            reply(latest.map { record in .found(onLoop { $0.owner.recordWithLatestProgress(record) }) } ?? .unsettled)
        }
    }

    /// Whether this node serves every ledger that the view assigns to its name, including those of a store that it has
    /// lost. If not, an "unknown" reply proves nothing.
    private var servesAllAssignedLedgers: Bool {
        view?.ledgers.allSatisfy { $0.primary.name != node.name || owner.term(of: $0.id) != nil } ?? false
    }

    /// Returns the task as clients may see it, without an outcome that is not committed yet (rule R5).
    func visibleRecord(_ record: TaskRecord) -> TaskRecord { owner.isVisible(record) ? record : record.withoutOutcome }

    /// Replies with the task, after waiting for its outcome to commit if it has one. The reply is nil if the task is
    /// not on this node or the commit times out.
    func replyWhenTaskIsVisible(_ id: TaskID, _ reply: @escaping @Sendable (TaskRecord?) -> Void) {
        guard let record = owner.task(id), !owner.isVisible(record) else { return reply(owner.task(id)) }
        waitForOutcome(of: id, atMost: Limits.outcomeCommitTimeout, reply)
    }

    func cancel(_ id: TaskID, _ reply: @escaping @Sendable (CancelReply) -> Void) {
        let number = commits.nextRequestNumber()
        let decision = owner.cancel(id, request: number, timestamp: node.timestamp, into: &effects)
        let sendReply = { @Sendable (record: TaskRecord?) in reply(CancelReply(decision: decision, record: record)) }
        switch decision {
        case .cancelled, .requested:
            // If the commit fails, the task has another owner now, so the reply omits the record.
            whenCommitted(number) { isCommitted in
                if isCommitted { self.replyWhenTaskIsVisible(id, sendReply) } else { sendReply(nil) }
            }
            scheduleTurn()
        case .finished, .unknown: replyWhenTaskIsVisible(id, sendReply)
        }
    }

    /// Draws from the seeded generator of `owner`, which keeps simulator runs reproducible.
    func nextRandomNumber() -> UInt64 { owner.nextRandomNumber() }
}

extension Limits {
    /// The maximum number of tasks of a batch that are accepted in one turn.
    static let acceptedPerTurn = 250
    /// How long a read waits for a task's uncommitted outcome to commit.
    static let outcomeCommitTimeout = Duration.seconds(2)
    /// How long a request waits for its commit. An unresponsive backup replica is replaced much sooner.
    static let commitDeadline = Duration.seconds(10)
}
