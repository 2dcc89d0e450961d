import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Keeps the large results of this node's tasks replicated and intact, wherever they are stored.
///
/// If a node that stores a result has left, is draining or has restarted with an empty disk, the result is copied to
/// another node and the ledger is updated (`LargeResultClient.repairResult`). Replicas are also verified against their
/// checksums periodically (`ScrubPlan`), and a corrupt or missing replica is replaced in the same way.
actor ResultRepairer: NodeActor {
    nonisolated let node: NodeContext

    /// The cluster state that determines whether any large result needs more replicas. While this state is unchanged,
    /// results that were fully replicated do not need to be checked again.
    private struct RepairBasis: Equatable {
        var members: ResultHolders
        var copies: Int
        var changes: Int
    }

    private var isStopped = false
    private var isRepairing = false
    /// The results of this node's tasks that are being repaired or verified. Their new replicas may not be recorded in
    /// the ledger yet.
    private(set) var repairing: Set<ResultID> = []  // Bound: at most one batch of results.
    /// The number of results of this node's tasks that are available, but whose replicas are too few or badly placed.
    var underReplicatedCount = 0
    /// The large results that are unavailable because every node that stores them has left the cluster. `count` is the
    /// number of such results, and `holders` lists the departed nodes.
    /// Bound: at most one entry per node that stores a retained result.
    var stranded: (count: Int, holders: Set<StoreHolder>) = (0, [])
    /// The nodes (each identified by name and disk) that stored large results but are no longer in the cluster view.
    /// Each value is the time when this node noticed the absence.
    var absences: [StoreHolder: Instant] = [:]  // Bound: at most one entry per member.
    /// The cluster state (members, replica count and number of result changes) when all large results of this node's
    /// tasks were last found fully replicated. Nil unless that was the latest check, so that a return to an earlier
    /// state also updates `underReplicatedCount` and `stranded`.
    private var lastHealthyBasis: RepairBasis?
    /// The last result of the previous repair batch, or nil before the first batch. The next batch starts after this
    /// result, so that unrepairable results do not starve the others.
    private var lastRepaired: ResultID?
    private var plan: ScrubPlan
    /// Whether the last batch was a repair that has not added any replica.
    private var isRepairStalled = false
    /// The timer for the next batch of results that cannot wait for the regular maintenance.
    private var verificationTimer: (any ScheduledAction)?

    init(_ node: NodeContext) {
        self.node = node
        plan = ScrubPlan(every: node.configuration.scrubInterval, at: node.now)
    }

    func stop() {
        isStopped = true
        verificationTimer?.cancel()
    }

    /// Called by the periodic maintenance of `ResultStore`.
    func repairOrVerifyNextBatch() {
        // Checksum verification (scrubbing) and repair cannot run at the same time. Repair comes first, because its
        // results are known to lack a replica. Results that cannot be repaired must not starve the verification.
        if isRepairStalled { verifyNextResultBatch() }
        repairResults()
        verifyNextResultBatch()
    }

    // MARK: Repair

    /// The current cluster state (members, replica count and number of result changes) against which large results must
    /// be checked for repair. Nil if no check is needed: either this node has no cluster view, or the state has not
    /// changed since all results were last fully replicated.
    private var basisToRepair: RepairBasis? {
        let now = node.queue.onLoop { queue in
            queue.resultHolders.map {
                RepairBasis(members: $0, copies: queue.desiredReplicaCount, changes: queue.owner.detachedChanges)
            }
        }
        return now == lastHealthyBasis ? nil : now
    }

    private func resultsToRepair(given now: RepairBasis) -> [(id: ResultID, result: DetachedResult)] {
        // Many results share their holders.
        var verdicts: [[StoreHolder]: Bool] = [:]
        return node.queue.onLoop { $0.owner.inspector.detachedResults }.filter { _, result in
            if let known = verdicts[result.holders] { return known }
            let needsRepair = now.members.repair(of: result.holders, copies: now.copies) != nil
            verdicts[result.holders] = needsRepair
            return needsRepair
        }
    }

    /// Counts the large results of this node's tasks that currently have some, but too few, replicas.
    func countResultsToRepair(storedOnlyOn name: NodeName) -> (underReplicated: Int, onlyOnNode: Int) {
        guard let now = basisToRepair else { return (0, 0) }
        let holders = resultsToRepair(given: now).map(\.result.holders)
        return (
            holders.count {
                $0.contains(where: now.members.contains) && now.members.lacksReplica($0, copies: now.copies)
            },
            holders.count { !$0.contains(where: now.members.contains) && $0.contains { $0.name == name } }
        )
    }

    /// Starts repairing a batch of under-replicated results. Does nothing while another batch is in progress, or if
    /// nothing has changed since all results were last fully replicated.
    private func repairResults() {
        guard !isRepairing, let now = basisToRepair else { return }
        let (members, copies) = (now.members, now.copies)
        let underReplicated = resultsToRepair(given: now).indexSorted { $0.id < $1.id }
        let without = underReplicated.filter { !$0.result.holders.contains(where: members.contains) }
        underReplicatedCount = underReplicated.count - without.count
        stranded = (without.count, Set(without.flatMap(\.result.holders)))
        lastHealthyBasis = underReplicated.isEmpty ? now : nil
        guard !underReplicated.isEmpty else { return }
        let first = underReplicated.firstIndex { item in lastRepaired.map { $0 < item.id } ?? true } ?? 0
        let batch = Array((underReplicated[first...] + underReplicated[..<first]).prefix(Limits.repairedResults))
        lastRepaired = batch.last?.id
        isRepairStalled = true
        let client = node.largeResults
        repairBatch(batch) { id, result in
            await client.repairResult(id, location: result, among: members, replicaCount: copies)
        }
    }

    /// Repairs a batch of large results. Until the whole batch is finished, this node reports every
    /// result in it as still needed, so that no node deletes a newly created replica.
    ///
    /// - Parameter repairAndReturnHolders: Repairs one result. Returns the nodes that now store the result, or nil if
    ///   that list is unchanged.
    private func repairBatch(
        _ batch: [(id: ResultID, result: DetachedResult)],
        using repairAndReturnHolders: @escaping @Sendable (ResultID, DetachedResult) async -> [StoreHolder]?
    ) {
        isRepairing = true
        repairing = Set(batch.map(\.id))
        // Results with several parts share one subtask, because each takes one of its receiver's `incomingResults`.
        let subtasks = batch.indices.map { index in
            batch[index].result.byteCount > Limits.resultPartBytes ? 0 : index % Limits.concurrentRepairs
        }
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            _ = await concurrentMap(Set(subtasks).indexSorted()) { subtask in
                for index in batch.indices where subtasks[index] == subtask {
                    let (id, result) = batch[index]
                    guard let holders = await repairAndReturnHolders(id, result) else { continue }
                    node.scheduler.execute { self.onLoop { $0.setHolders(ofResult: id, to: holders) } }
                }
            }
            node.scheduler.execute {
                self.onLoop {
                    ($0.isRepairing, $0.repairing) = (false, [])
                    $0.scheduleVerificationOfUnverifiedResults()
                }
            }
        }
    }

    private func setHolders(ofResult id: ResultID, to holders: [StoreHolder]) {
        isRepairStalled = false
        node.logger.debug("a result moved to other nodes", metadata: ["task": "\(id.task)", "holders": "\(holders)"])
        node.queue.onLoop { queue in
            queue.owner.updateResultHolders(id, to: holders)
            queue.scheduleTurn()
        }
    }

    // MARK: Scrubbing

    /// Schedules a checksum verification for a result of one of this node's tasks, after a reader found a corrupt or
    /// missing replica.
    func scheduleVerification(ofResult id: ResultID) { plan.markPossiblyCorrupt(id) }

    /// Verifies these results of this node's tasks soon, one batch after the other.
    func verifySoon(_ ids: [ResultID]) {
        plan.markUnverified(ids)
        scheduleVerificationOfUnverifiedResults()
    }

    private func scheduleVerificationOfUnverifiedResults() {
        guard plan.hasUnverifiedResults, !isStopped else { return }
        verificationTimer?.cancel()
        verificationTimer = node.scheduler.schedule(after: Limits.scrubBatchPause) { [self] in
            repairOrVerifyNextBatch()
        }
    }

    private func verifyNextResultBatch() {
        let (members, copies) = node.queue.onLoop { ($0.resultHolders, $0.desiredReplicaCount) }
        guard !isRepairing, let members else { return }
        var batch: [(id: ResultID, result: DetachedResult)] = []
        var bytes = 0
        while batch.count < Limits.scrubbedResults, bytes < Limits.scrubbedBytes {
            let next = plan.nextResultToVerify(at: node.now) {
                node.queue.onLoop { $0.owner.inspector.detachedResults.map(\.id) }
            }
            guard let next else { break }
            let known = node.queue.onLoop { $0.owner.task(next.task)?.detachedResult }
            guard let known, known.id == next else { continue }
            batch.append(known)
            bytes += Int(known.result.byteCount)
        }
        guard !batch.isEmpty else { return }
        isRepairStalled = false
        let client = node.largeResults
        repairBatch(batch) { [self, node] id, result in
            let (without, haveAllResponded) = await client.findBadReplicas(of: id, location: result, among: members)
            if !haveAllResponded { node.scheduler.execute { self.onLoop { $0.plan.verifyAgainLater(id) } } }
            guard !without.isEmpty else { return nil }
            let repaired = await client.repairResult(
                id, location: result, among: members, replicaCount: copies, badReplicas: without)
            // A lost replica must not count, even if nothing replaces it now. The regular repair then continues.
            return repaired ?? result.holders.filter { without[$0] != .lost }
        }
    }
}

extension Limits {
    /// The maximum number of results repaired in one maintenance run.
    static let repairedResults = 64
    /// The maximum number of results that are repaired or verified concurrently, which hides network latency. It leaves
    /// half of `resultLoads` to clients.
    static let concurrentRepairs = resultLoads / 2
    /// The period within which each large result of a node's tasks is verified once against its checksum.
    static let scrubInterval = Duration.seconds(86_400)
    /// The maximum number of results in one checksum verification batch. A batch also ends once its results total
    /// `scrubbedBytes`.
    static let scrubbedResults = 100
    static let scrubbedBytes = 8 << 20
    /// The pause between two batches while the results of a restarted node are verified.
    static let scrubBatchPause = Duration.milliseconds(200)
    /// How long a node may take to verify the checksum of one stored result.
    static let scrubTimeout = Duration.seconds(30)
}
