import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import DequeModule

/// Handles submissions, lookups, cancellations and status requests from clients and peers.
extension OwnedQueue {
    /// The priority of the best ready task, or 0 if no task is ready.
    var headPriority: UInt8 { owner.headPriority?.rawValue ?? 0 }

    // MARK: Submission

    func submit(_ specs: [TaskSpec]) async -> Result<[AcceptedTask], OwnerRejection> {
        await withCheckedContinuation { continuation in
            accept(specs, ids: nil) { continuation.resume(returning: $0) }
        }
    }

    /// Accepts tasks into this node's ledger, and calls `done` once they are committed. Fails with `notAnOwner` if the
    /// node cannot own tasks now, and with `unconfirmed` if the commit is uncertain.
    func accept(
        _ specs: [TaskSpec], ids: [TaskID]?, _ done: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        guard !isDraining, !owner.isPaused, hasMinimumReplicas(owner.home) else { return done(.failure(.notAnOwner)) }
        // The remaining disk space is reserved for the outcomes of running tasks.
        guard !node.ledgerWriter.isFull else { return done(.failure(.diskFull)) }
        guard !node.ledgerWriter.isCongested else {
            logDiskCongestion()
            return done(.failure(.full))
        }
        do throws(OwnerRejection) {
            guard specs.count <= Limits.acceptedPerTurn || specs[0].isWorkflow else {
                let made = try owner.reserveCapacity(specs, microseconds: node.scheduler.microsecondsSince1970)
                batches.append(
                    SubmissionBatch(home: owner.home, specs: specs[...], ids: (ids ?? made)[...], done: done))
                return scheduleTurn()
            }
            let request = commits.nextRequestNumber()
            let ids = try owner.submit(
                specs, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970)
            whenReplicated(request, in: owner.home) { isCommitted in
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

    /// Accepts the next part of a large batch. The parts are appended to one ledger in order, so committing the last
    /// part commits them all.
    func acceptNextBatchPart() {
        guard var batch = batches.popFirst() else { return }
        guard owner.home == batch.home, !owner.isPaused else {
            // The parts that were already accepted may survive in a ledger that another node now owns.
            owner.releaseReservation(batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        let part = Array(batch.specs.prefix(Limits.acceptedPerTurn))
        let ids = Array(batch.ids.prefix(part.count))
        batch.specs.removeFirst(part.count)
        batch.ids.removeFirst(part.count)
        batch.accepted += ids
        let request = commits.nextRequestNumber()
        do throws(OwnerRejection) {
            _ = try owner.submit(
                part, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970,
                hasReservation: true)
        } catch {
            owner.releaseReservation(batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        guard batch.specs.isEmpty else { return batches.prepend(batch) }
        whenReplicated(request, in: batch.home) { [batch] isCommitted in
            guard isCommitted else { return batch.done(.failure(.unconfirmed(batch.accepted))) }
            self.sendReceipts(batch, Receipts())
        }
    }

    /// Builds the receipts of a committed batch, one part per step, and then completes the batch.
    private func sendReceipts(_ batch: SubmissionBatch, _ receipts: Receipts) {
        receipts.tasks += makeReceipts(
            for: batch.accepted.dropFirst(receipts.tasks.count).prefix(Limits.acceptedPerTurn))
        guard receipts.tasks.count < batch.accepted.count else { return batch.done(.success(receipts.tasks)) }
        node.scheduler.execute { [self] in onLoop { $0.sendReceipts(batch, receipts) } }
    }

    private func makeReceipts(for ids: some Collection<TaskID>) -> [AcceptedTask] {
        let holders = owner.holders()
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
        accept(specs, ids: ids) { [self] result in
            switch result {
            case .success(let tasks): reply(.accepted(tasks.map(\.id), holders: tasks.first?.holders ?? []))
            case .failure(.full):
                reply(
                    .full(
                        fitting: UInt32(clamping: capacity(for: specs)),
                        retryAfter: UInt32(clamping: owner.retryAfter(specs))))
            case .failure(.queueFull): reply(.queueFull(fitting: UInt32(clamping: owner.countWithinQueueLimits(specs))))
            case .failure(.diskFull): reply(.diskFull(directory: node.configuration.dataDirectory))
            case .failure(.notAnOwner): reply(.unavailable)
            // The tasks may still be adopted. Sending no reply signals to the caller that the outcome is unknown.
            case .failure(.unconfirmed): reply(nil)
            }
        }
    }

    /// Returns how many of these tasks, counted from the first, this node can accept. Returns 0 while the journal is
    /// congested.
    func capacity(for specs: [TaskSpec]) -> Int {
        node.ledgerWriter.isCongested ? 0 : owner.countWithinCapacity(specs)
    }

    func retryAfter(_ specs: [TaskSpec]) -> Int { owner.retryAfter(specs) }

    /// Generates IDs for tasks that another node's ledger will accept.
    func makeIDs(for ledger: LedgerID, count: Int) -> [TaskID] {
        owner.makeIDs(for: ledger, count: count, microseconds: node.scheduler.microsecondsSince1970)
    }

    // MARK: Lookup and cancellation

    func lookup(_ id: TaskID, wait limit: Duration, _ reply: @escaping @Sendable (LookupReply) -> Void) {
        guard let record = owner.task(id) else {
            if isAuthoritative, owner.hasEvicted(id) { return reply(.evicted) }
            if node.replicas.isRecovering(id) { return reply(.unsettled) }
            return reply(.unknown(viewNumber: servesAllAssignedLedgers ? view?.number ?? 0 : 0))
        }
        // A paused or partitioned node may have been replaced, and the new owner may already have served a later state.
        guard isAuthoritative else { return reply(.unsettled) }
        if record.spec.workflow != nil, owner.isKeptOnlyForWorkflow(record, at: wallClock) { return reply(.evicted) }
        let isEnding = !owner.isVisible(record)
        guard isEnding || !record.status.isFinal && limit > .zero else {
            return reply(.found(owner.withProgress(record)))
        }
        wait(for: id, atMost: isEnding ? max(limit, Limits.outcomeCommitTimeout) : limit) { [self] latest in
            reply(latest.map { record in .found(onLoop { $0.owner.withProgress(record) }) } ?? .unsettled)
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
    func whenVisible(_ id: TaskID, _ reply: @escaping @Sendable (TaskRecord?) -> Void) {
        guard let record = owner.task(id), !owner.isVisible(record) else { return reply(owner.task(id)) }
        wait(for: id, atMost: Limits.outcomeCommitTimeout, reply)
    }

    func cancel(_ id: TaskID, _ reply: @escaping @Sendable (CancelReply) -> Void) {
        let number = commits.nextRequestNumber()
        let decision = owner.cancel(id, request: number, timestamp: node.timestamp, into: &effects)
        let sendReply = { @Sendable (record: TaskRecord?) in reply(CancelReply(decision: decision, record: record)) }
        switch decision {
        case .cancelled, .requested:
            // If the commit fails, the task has another owner now, so the reply omits the record.
            whenCommitted(number) { isCommitted in
                if isCommitted { self.whenVisible(id, sendReply) } else { sendReply(nil) }
            }
            scheduleTurn()
        case .finished, .unknown: whenVisible(id, sendReply)
        }
    }

    // MARK: Load and status

    func publishLoad() {
        let load = load()
        guard load != publishedLoad else { return }
        publishedLoad = load
        node.components.membership.onLoop { $0.handle(.loadChanged(load)) }
    }

    func load() -> LoadDigest {
        LoadDigest(
            ready: UInt32(clamping: owner.readyCount), unfinished: UInt32(clamping: owner.unfinishedCount),
            headPriority: owner.bestPriority?.rawValue ?? 0, isDraining: isDraining,
            freeSlots: UInt16(clamping: node.components.slots.onLoop { $0.freeSlots }),
            oldestAge: UInt32(clamping: owner.headAge(at: node.now).milliseconds / 100))
    }

    func status() -> NodeStatus {
        let slots = node.components.slots
        let running = slots.onLoop { $0.running }
        let turns = node.platform.turns()
        var status = NodeStatus(
            node: node.identity, viewNumber: view?.number ?? 0, viewDigest: view?.digest ?? 0, load: load(),
            slotCount: UInt32(node.configuration.slots),
            busy: running.map { run in
                NodeStatus.Slot(
                    index: UInt32(run.slot), task: run.assignment.id, taskType: run.assignment.spec.type,
                    queue: run.assignment.spec.queue, ledger: run.assignment.ledger, since: run.startedAt)
            }, taskTypes: slots.taskTypes, completed: owner.counters.completed, failed: owner.counters.failed,
            duplicatesDiscarded: owner.counters.duplicatesDiscarded, stolen: slots.onLoop { $0.stolenCount },
            unwrittenResults: node.registry.storesResults ? UInt64(owner.unwrittenCount) : 0,
            isRegistryConnected: node.components.registry.onLoop { $0.isConnected },
            ledgers: servedLedgers,
            queues: owner.inspector.statusCountsByQueue().prefix(Limits.reportedQueues).map { depth in
                NodeStatus.Queue(
                    name: depth.queue, counts: depth.counts.map { UInt64(max(0, $0)) },
                    oldestAge: owner.oldestAge(of: depth.queue, at: node.now),
                    statistics: owner.statistics(of: depth.queue, at: node.now))
            }, failovers: failoverReports, disk: diskStatus, readiness: readiness, deadLetters: deadLetterStats,
            retention: NodeStatus.Retention(
                outcomes: UInt64(owner.inspector.outcomeSummary.count),
                outcomeBytes: UInt64(owner.inspector.outcomeSummary.cost),
                evicted: owner.inspector.outcomeSummary.evictedEarly, queuedBytes: UInt64(owner.usedCapacityBytes)),
            turns: turns.wallTime.p999.map {
                NodeStatus.Turns(
                    p999: $0, longest: turns.wallTime.longest, p999Work: turns.cpuTime.p999 ?? .zero,
                    longestWork: turns.cpuTime.longest)
            })
        status.breakers = owner.openBreakers.map { type, state, queues in
            var remaining: Duration?
            if case .open(let until) = state { remaining = max(.zero, until - node.now) }
            return NodeStatus.Breaker(
                taskType: type, cooldown: remaining, queues: Array(queues.prefix(Limits.heldQueues)))
        }
        status.types = typeStats()
        status.warnings = healthWarnings.filter { !$0.kind.isReportedClusterWide && !$0.kind.isApplicationProblem }.map(
            \.text)
        status.workers = node.workerPresence.snapshots(at: node.now)
        status.workerLeases = leasesByWorker
        status.waiting = owner.waitingTaskCounts()
        for (index, ledger) in status.ledgers.enumerated() {
            status.ledgers[index].counts = owner.copy(of: ledger.id)?.state.counts ?? TaskCounts()
        }
        status.featureLevel = Limits.featureLevel
        status.newTypes = node.components.workerRequests.onLoop { $0.newTypes }
        status.registryProblem = node.components.registry.onLoop { $0.problem }
        let files = node.results.capacity
        status.files = NodeStatus.Files(
            count: UInt64(files.count), bytes: UInt64(files.bytes), limit: UInt64(files.limit))
        let keys = owner.inspector.keySummary
        status.keys = NodeStatus.Keys(
            count: UInt64(keys.count), bytes: UInt64(keys.bytes), limit: UInt64(keys.limit))
        return status
    }

    private var diskStatus: NodeStatus.Disk {
        let status = node.ledgerWriter.status
        return NodeStatus.Disk(
            journalBytes: UInt64(status.bytesOnDisk), isFull: status.isFull, sync: node.configuration.sync.setting,
            sinceSync: status.lastSync.map { node.now - $0 }, worstSync: status.maxSyncTime,
            workBytes: node.platform.workFiles?.sizes.bytes.reduce(0) { $0 + $1.bytes })
    }

    /// The ledgers that this node owns, with the number of unfinished tasks in each.
    var servedLedgers: [NodeStatus.Ledger] {
        owner.ownedLedgers.map { NodeStatus.Ledger(id: $0, unfinished: UInt64(owner.unfinishedCount(of: $0) ?? 0)) }
    }

    var openCount: Int { owner.unfinishedCount }
    var completedCount: UInt64 { owner.counters.completed }
}

/// The receipts built so far for a large batch. Accessed only on the event loop.
private final class Receipts: @unchecked Sendable {
    var tasks: [AcceptedTask] = []
}

/// A submission that is too large for one step and is accepted in parts. Accessed only on the event loop.
struct SubmissionBatch: @unchecked Sendable {
    /// The ledger that accepts the whole batch.
    let home: LedgerID?
    var specs: ArraySlice<TaskSpec>
    var ids: ArraySlice<TaskID>
    var accepted: [TaskID] = []
    let done: (Result<[AcceptedTask], OwnerRejection>) -> Void
}

extension Limits {
    /// The maximum number of tasks of a batch that are accepted in one turn.
    static let acceptedPerTurn = 250
    /// How long a read waits for a task's uncommitted outcome to commit.
    static let outcomeCommitTimeout = Duration.seconds(2)
    /// How long a request waits for its commit. An unresponsive backup replica is replaced much sooner.
    static let commitDeadline = Duration.seconds(10)
}
