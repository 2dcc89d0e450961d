import ApusPrimitives
import ApusTaskLedger

/// Leases this node's tasks to workers, which may be connected to any node.
final class WorkerLeaseServer {
    private let node: NodeContext
    let notifier: WorkerNotifier
    let commitDelay: CommitDelay
    /// Generates the random IDs that identify a worker as the holder of a lease.
    private var leaseSecrets: SeededGenerator
    private let maxLeasedBytes: Int

    init(_ node: NodeContext, seed: UInt64) {
        self.node = node
        notifier = WorkerNotifier(node)
        commitDelay = CommitDelay(node)
        leaseSecrets = SeededGenerator(seed: seed)
        maxLeasedBytes = min(Limits.leasedBytes, node.configuration.memoryBudget?.leaseResponseBytes ?? .max)
    }

    /// Renews a worker's leases and leases new tasks to the worker. New leases are returned once they are committed.
    ///
    /// - Parameter workerNode: The node that the worker is connected to. That node may also send a request that only
    ///   lists the ready tasks and leases none.
    func handleLeaseRequest(
        _ leaseRequest: WorkerLeaseRequest, from workerNode: NodeID, on queue: isolated OwnedQueue,
        _ reply: @escaping @Sendable (WorkerGrant?) -> Void
    ) {
        guard leaseRequest.revokedLedgers.isEmpty else { return revokeGrant(leaseRequest, on: queue, reply) }
        guard leaseRequest.isLeasing || !leaseRequest.listed.isEmpty || leaseRequest.listsAllLeases else {
            return reply(
                WorkerGrant(
                    holder: node.identity, assignments: [], stopped: [],
                    offers: readyTaskOffers(for: leaseRequest, from: workerNode, on: queue)))
        }
        let stopped = queue.owner.renewLeases(
            for: leaseRequest, via: workerNode.name, at: node.now, timestamp: node.timestamp)
        let holder = NodeID(name: leaseRequest.worker, generation: leaseRequest.generation ?? makeGeneration())
        let tasks = queue.owner.leaseTasks(
            for: leaseRequest, as: holder, via: workerNode.name, maxBytes: maxLeasedBytes, at: node.now,
            timestamp: node.timestamp)
        queue.scheduleTurn()
        // A response confirms an extension. After a restart or a failover, the view may name this node as the owner of a
        // ledger that it does not serve.
        let hasUnknownLeases = !queue.owner.knowsLeases(leaseRequest.listed)
        if !leaseRequest.isLeasing, hasUnknownLeases { return reply(nil) }
        let extended = queue.owner.ledgersWithUncommittedDurationChanges(of: leaseRequest.held)
        // A fixed lease whose deadline was moved to now must have ended by the time that its holder gets the response.
        if !extended.isEmpty, leaseRequest.leaseMilliseconds == 0 {
            queue.owner.fireDueTimers(at: node.now, timestamp: node.timestamp)
        }
        guard !tasks.isEmpty || !extended.isEmpty else {
            return reply(
                WorkerGrant(
                    holder: holder, assignments: [], stopped: stopped,
                    offers: readyTaskOffers(for: leaseRequest, from: workerNode, on: queue),
                    hasUnknownLeases: hasUnknownLeases))
        }
        let grantedAt = node.now
        whenAllCommitted(extended.union(tasks.map(\.ledger)).indexSorted(), on: queue) { [self] isCommitted in
            guard isCommitted else {
                // The leases of a lost ledger may have reached its successor. Without a response, the worker's node
                // revokes them there.
                revokeLeases(tasks, on: queue)
                return reply(nil)
            }
            queue.loadPayloads(forDeliveryOf: tasks) { [self] tasks in
                if queue.owner.recordDelivery(of: tasks, grantedAt: grantedAt, at: node.now) { queue.scheduleTurn() }
                queue.failovers.recordTaskStarts(in: tasks.lazy.map(\.ledger), at: node.timestamp)
                let offers = readyTaskOffers(for: leaseRequest, from: workerNode, afterLeasing: tasks, on: queue)
                reply(
                    WorkerGrant(
                        holder: holder, assignments: tasks, stopped: stopped, offers: offers,
                        hasUnknownLeases: hasUnknownLeases))
            }
        }
        guard !tasks.isEmpty else { return }
        notifier.quickWorkers.recordGrant(for: leaseRequest, via: workerNode.name, on: queue)
        queue.recordLeasesForPacing(tasks.count)
    }

    func makeGeneration() -> Generation { Generation(leaseSecrets.next()) }

    /// Revokes the leases of a grant that did not reach the worker's node, and replies once that is committed.
    private func revokeGrant(
        _ request: WorkerLeaseRequest, on queue: isolated OwnedQueue,
        _ reply: @escaping @Sendable (WorkerGrant?) -> Void
    ) {
        guard let generation = request.generation else { return reply(nil) }
        let holder = NodeID(name: request.worker, generation: generation)
        defer { queue.scheduleTurn() }
        guard queue.owner.revokeUndeliveredGrant(to: holder, in: request.revokedLedgers, timestamp: node.timestamp)
        else {
            return reply(nil)
        }
        whenAllCommitted(request.revokedLedgers, on: queue) {
            reply($0 ? WorkerGrant(holder: holder, assignments: [], stopped: []) : nil)
        }
    }

    /// Calls `completion` with whether the current entries of all these ledgers were committed. The list must not be
    /// empty, and this node must own the ledgers.
    private func whenAllCommitted(
        _ ledgers: [LedgerID], on queue: isolated OwnedQueue, _ completion: @escaping (Bool) -> Void
    ) {
        let collector = PartCollector(true, of: ledgers.count, completion)
        for ledger in ledgers {
            let request = queue.commits.nextRequestNumber()
            queue.owner.acknowledgeAfterCommit(requestID: request, in: ledger)
            queue.whenCommitted(requestNumber: request) { isCommitted in collector.addPart { $0 = $0 && isCommitted } }
        }
    }

    /// Returns the list of ready tasks (offers) to include in the response to a lease request, or nil if the request
    /// wants no list and the list of the worker's node is still correct.
    private func readyTaskOffers(
        for leaseRequest: WorkerLeaseRequest, from workerNode: NodeID, afterLeasing leased: [Assignment] = [],
        on queue: isolated OwnedQueue
    ) -> Offers? {
        let isOutdated = queue.owner.needsNewOffers(afterLeasing: leased, for: leaseRequest)
        let limit = max(leaseRequest.offerLimit, isOutdated ? Limits.offers.lowerBound : 0)
        guard limit > 0 else { return nil }
        return notifier.trySubscribe(workerNode, after: leaseRequest, on: queue)
            ? Offers(isSubscribed: true)
            : queue.owner.nextReadyTaskOffers(for: leaseRequest, limit: limit, at: node.now)
    }

    private func revokeLeases(_ tasks: [Assignment], on queue: isolated OwnedQueue) {
        queue.owner.revokeUndeliveredLeases(tasks.map(\.attempt), timestamp: node.timestamp)
        queue.scheduleTurn()
    }

    /// Wakes the workers whose leases have changed, and notifies the nodes whose waiting workers could run a ready task
    /// of this node.
    func notifyWorkers(on queue: isolated OwnedQueue) {
        for (workerNode, workers) in queue.owner.takeWorkersToNotify() {
            guard let process = node.nodeID(named: workerNode) else { continue }
            node.rpc.notify(.wakeWorkers, WorkerWakeup(workers: workers), to: process)
        }
        notifier.notifySubscribers(on: queue)
    }

    /// Records the outcomes that workers report, and replies with a verdict for each once it is committed.
    ///
    /// - Parameter mayDelayCommit: Whether the worker can continue without the verdicts. See `CommitDelay`.
    func recordWorkerOutcomes(
        _ reports: [WorkerReport], mayDelayCommit: Bool = false, on queue: isolated OwnedQueue,
        reply: @escaping @Sendable ([WorkerVerdict?]?) -> Void
    ) {
        let delayStart = commitDelay.begin(on: queue)
        let isUrgent = reports.contains { isAwaited($0.report, on: queue) }
        var takenByLedger: [LedgerID: [Int]] = [:]
        for (index, report) in reports.enumerated()
        where !queue.mover.isQuiescing(report.report.attempt.ledger)
            && queue.owner.receive(
                report.report, fromWorker: report.holder, at: node.now, timestamp: node.timestamp, into: &queue.effects)
        {
            takenByLedger[report.report.attempt.ledger, default: []].append(index)
        }
        let unknown = [WorkerVerdict?](repeating: nil, count: reports.count)
        if takenByLedger.isEmpty { reply(unknown) }
        let verdicts = PartCollector(unknown, of: takenByLedger.count) { reply($0) }
        for (ledger, indices) in takenByLedger.indexSorted(by: { $0.key < $1.key }) {
            let request = queue.commits.nextRequestNumber()
            queue.owner.acknowledgeAfterCommit(requestID: request, in: ledger)
            queue.whenCommitted(requestNumber: request) { isCommitted in
                verdicts.addPart { verdicts in
                    for index in indices where isCommitted {
                        verdicts[index] = self.verdict(for: reports[index].report, on: queue)
                    }
                }
            }
        }
        if isUrgent {
            notifier.quickWorkers.recordUrgentWork(on: queue)
        } else if mayDelayCommit {
            commitDelay.delayEntries(since: delayStart, on: queue)
        }
        queue.scheduleTurn()
    }

    /// Returns whether a client or other work may be waiting for an outcome to commit.
    private func isAwaited(_ report: AttemptReport, on queue: isolated OwnedQueue) -> Bool {
        guard case .completed = report.outcome else { return true }
        let id = report.attempt.id
        return queue.outcomeWaiters.isAwaited(id) || queue.parents.isWatched(id) || queue.owner.hasDependentWork(on: id)
    }

    /// Records an attempt's progress or checkpoint.
    ///
    /// - Parameter reply: Called immediately for progress, and after the commit for a checkpoint. Receives nil if it is
    ///   unknown whether the update was recorded.
    func recordAttemptProgress(
        _ update: ProgressRequest, on queue: isolated OwnedQueue,
        reply: @escaping @Sendable (AttemptUpdate.Response?) -> Void
    ) {
        guard !queue.owner.lacksMemory(for: update.update) else { return reply(nil) }
        guard !queue.mover.isQuiescing(update.update.attempt.ledger) else { return reply(nil) }
        let response = queue.owner.recordProgressOrCheckpoint(
            update.update, from: update.holder, at: node.now, timestamp: node.timestamp)
        if response == .recorded, update.update.checkpoint != nil {
            let request = queue.commits.nextRequestNumber()
            queue.owner.acknowledgeAfterCommit(requestID: request, in: update.update.attempt.ledger)
            queue.whenCommitted(requestNumber: request) { isCommitted in reply(isCommitted ? .recorded : nil) }
        } else {
            reply(response)
        }
        queue.scheduleTurn()
    }

    private func verdict(for report: AttemptReport, on queue: isolated OwnedQueue) -> WorkerVerdict {
        let record = queue.owner.task(report.attempt.id)
        return WorkerVerdict(
            isRecorded: report.outcome == .released || report.outcome.isSharedCrash
                || queue.owner.hasRecordedOutcome(report.attempt),
            status: record?.status,
            due: record?.due)
    }
}

extension OwnedQueue {
    func makeLeaseGeneration() -> Generation { workers.makeGeneration() }
}

/// Accumulates a fixed number of partial results, and then calls a completion with the combined value.
private final class PartCollector<Value> {
    private var value: Value
    private var remaining: Int
    private let done: (Value) -> Void

    init(_ value: Value, of count: Int, _ done: @escaping (Value) -> Void) {
        self.value = value
        remaining = count
        self.done = done
    }

    func addPart(_ mergeIntoValue: (inout Value) -> Void) {
        mergeIntoValue(&value)
        remaining -= 1
        if remaining == 0 { done(value) }
    }
}

extension Limits {
    /// The size limit for the tasks in one lease response. A single larger task is still returned.
    static let leasedBytes = 4 << 20
}
