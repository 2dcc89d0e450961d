import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import DequeModule

/// Stores task results that are too large for a ledger. Each result is a file in this node's data directory.
///
/// A file gets its final name once it is durable, and unfinished files are deleted at the next start. Nodes never send
/// requests to delete a result. Instead, the store periodically queries the owners of the tasks, and deletes each
/// result that its owner no longer needs or that no owner knows. A lost message therefore only wastes disk space for a
/// while. The same is true if a node dies after storing a result but before reporting it to the owner.
///
/// The same periodic maintenance repairs the results of this node's own tasks. If a node that stores a result has left,
/// is draining or has restarted with an empty disk, the result is copied to another node and the ledger is updated
/// (`LargeResultClient.repairResult`). Replicas are also verified against their checksums periodically (`ScrubPlan`),
/// and a corrupt or missing replica is replaced in the same way.
actor ResultStore: NodeActor {
    nonisolated let node: NodeContext

    private struct StoredEntry {
        var byteCount: Int
        /// When this node next checks with the task's owner whether the result is still needed.
        var nextCheck: Instant
        /// The start of the result's retention period: the time when this node last received the result, or the process
        /// start time if the result was already on disk. Once `Limits.unknownResultRetention` has passed since this
        /// time, the result is deleted if no task owner knows it.
        var since: Instant
    }

    /// A result that is arriving in parts from another node.
    private struct Incoming {
        var byteCount: Int
        var bytes: [UInt8] = []
        var at: Instant
    }

    /// The cluster state that determines whether any large result needs more replicas. While this state is unchanged,
    /// results that were fully replicated do not need to be checked again.
    private struct RepairBasis: Equatable {
        var members: ResultHolders
        var copies: Int
        var changes: Int
    }

    /// Bound: at most `Limits.storedResults` entries.
    private var stored: [ResultID: StoredEntry] = [:] { didSet { capacity.count = stored.count } }
    private var incoming: [ResultID: Incoming] = [:]  // Bound: at most `Limits.incomingResults` entries.
    /// The disk usage of results, including writes in progress.
    private(set) var capacity = ResultCapacity()
    private var lastPart: UInt64 = 0
    private var loads = 0
    private var waiting: Deque<UnsafeContinuation<Void, Never>> = []
    private var timer: (any ScheduledAction)?
    private var isStopped = false
    private var isQueryingOwners = false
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
    private var wasLastBatchARepair = false
    /// The timer for the next batch of results that cannot wait for the regular maintenance.
    private var verificationTimer: (any ScheduledAction)?
    /// The number of checksum verifications in progress for each result.
    private var scrubsInProgress: [ResultID: Int] = [:]  // Bound: at most one entry per pending verification request.

    /// Creates the store.
    ///
    /// - Parameter files: The names of the files in the data directory.
    init(_ node: NodeContext, files: [String]) {
        self.node = node
        let now = node.now
        plan = ScrubPlan(every: node.configuration.scrubInterval, at: now)
        for name in files {
            guard let (id, count) = ResultFile.parse(fileName: name) else { continue }
            stored[id] = StoredEntry(byteCount: count, nextCheck: now + Limits.resultCheckInterval, since: now)
            capacity.bytes += count
        }
        // Property observers do not run in an initializer.
        capacity.count = stored.count
    }

    var count: Int { stored.count }
    var tableStats: TableStats {
        TableStats("large_results", entries: stored.count, limit: Limits.storedResults)
    }

    func start() { runMaintenance() }

    func stop() {
        isStopped = true
        timer?.cancel()
        verificationTimer?.cancel()
    }

    // MARK: Storing

    /// Receives one part of a result from another node, and stores the result after the last part.
    func receivePart(_ request: StoreResultRequest, reply: @escaping (Bool) -> Void) {
        guard scrubsInProgress[request.id] == nil else { return reply(false) }
        if stored[request.id] != nil {
            renewRetention(of: request.id)
            return reply(true)
        }
        let count = Int(request.byteCount)
        var partial = incoming.removeValue(forKey: request.id)
        if request.offset == 0 {
            guard incoming.count < Limits.incomingResults, capacity.hasSpace(forBytes: count) else {
                return reply(false)
            }
            partial = Incoming(byteCount: count, at: node.now)
        }
        guard var partial, partial.byteCount == count, partial.bytes.count == Int(request.offset) else {
            return reply(false)
        }
        partial.bytes += request.part
        partial.at = node.now
        guard partial.bytes.count < count else { return writeResult(partial.bytes, as: request.id, completion: reply) }
        incoming[request.id] = partial
        reply(true)
    }

    /// Writes a result to disk.
    ///
    /// - Parameter completion: Receives false if there is no space, the write fails, or the existing replica is being
    ///   verified and may be corrupt.
    func writeResult(_ bytes: [UInt8], as id: ResultID, completion: @escaping (Bool) -> Void) {
        guard !isStopped, scrubsInProgress[id] == nil, capacity.hasSpace(forBytes: bytes.count) else {
            return completion(false)
        }
        lastPart += 1
        let part = ResultFile.partialFileName(sequenceNumber: lastPart)
        capacity.bytes += bytes.count
        var operations: [FileOperation] = [.create(part, reserving: bytes.count), .append(part, bytes)]
        if node.configuration.sync != .never { operations.append(.sync(part)) }
        operations += [.rename(part, to: ResultFile.fileName(for: id, byteCount: bytes.count)), .syncDirectory]
        node.platform.results.perform(operations) { [self] result in
            finishStoringResult(
                id, byteCount: bytes.count, partialFileName: part, writeResult: result, completion: completion)
        }
    }

    private func finishStoringResult(
        _ id: ResultID, byteCount count: Int, partialFileName part: String,
        writeResult result: Result<Void, FileFailure>,
        completion: (Bool) -> Void
    ) {
        switch result {
        case .success where stored[id] == nil:
            stored[id] = StoredEntry(
                byteCount: count, nextCheck: node.now + Limits.resultCheckInterval, since: node.now)
            completion(true)
        case .success:
            capacity.bytes -= count
            renewRetention(of: id)
            completion(true)
        case .failure(let failure):
            capacity.bytes -= count
            node.logger.warning("cannot store a result on this node", metadata: ["reason": "\(failure.error)"])
            deleteFile(named: part)
            completion(false)
        }
    }

    /// Restarts the retention period of a result that has been sent to this node again, because the sender now relies
    /// on this replica. If an earlier query to the task's owner finds the result unneeded, that response is then
    /// ignored.
    private func renewRetention(of id: ResultID) {
        stored[id]?.since = node.now
        stored[id]?.nextCheck = node.now + Limits.resultCheckInterval
    }

    private func deleteResults(_ ids: [ResultID]) {
        for id in ids {
            guard let gone = stored.removeValue(forKey: id) else { continue }
            capacity.bytes -= gone.byteCount
            node.logger.debug(
                "deleting a result that this node no longer needs",
                metadata: ["task": "\(id.task)", "token": "\(id.token)"])
            deleteFile(named: ResultFile.fileName(for: id, byteCount: gone.byteCount))
        }
    }

    private func deleteFile(named file: String) {
        node.platform.results.perform([.remove(file)]) { [node] result in
            _ = node.valueOrLogError(
                result, at: .resultFile, effect: "the file \(file) stays on disk until this node restarts")
        }
    }

    // MARK: Reading

    /// Reads the part of a result that starts at byte `offset`. `completion` receives nil if this node does not store
    /// the result or `offset` is past its end. A read error does not mean that the result is missing.
    func readPart(
        of id: ResultID, fromOffset offset: Int, completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) {
        guard let file = stored[id], offset < file.byteCount else { return completion(.success(nil)) }
        node.platform.results.readRange(
            of: ResultFile.fileName(for: id, byteCount: file.byteCount), from: offset, count: Limits.resultPartBytes
        ) { [node] result in
            if case .failure(let error) = result {
                node.logger.error(
                    "cannot read a stored result", metadata: ["task": "\(id.task)", "reason": "\(error)"])
            }
            completion(result)
        }
    }

    /// Waits until another result may be loaded into memory. Concurrency is limited because results can be large. Each
    /// call must be paired with `releaseLoadSlot`.
    func acquireLoadSlot() async {
        guard loads >= Limits.resultLoads else {
            loads += 1
            return
        }
        // The continuation is unchecked, because a stopped node never resumes its waiters.
        await withUnsafeContinuation { waiting.append($0) }
    }

    func releaseLoadSlot() {
        if let next = waiting.popFirst() { next.resume() } else { loads -= 1 }
    }

    // MARK: Maintenance

    private func runMaintenance() {
        guard !isStopped else { return }
        let now = node.now
        for id in incoming.keys.indexSorted() where now - (incoming[id]?.at ?? now) > Limits.incomingResultTimeout {
            incoming[id] = nil
        }
        measureDiskSpace()
        queryOwnersForUnneededResults()
        repairOrVerifyNextBatch()
        timer = node.scheduler.schedule(after: Limits.resultMaintenanceInterval) { [self] in runMaintenance() }
    }

    private func repairOrVerifyNextBatch() {
        // Checksum verification (scrubbing) and repair cannot run at the same time. Their batches alternate, so that
        // neither starves the other.
        if wasLastBatchARepair { verifyNextResultBatch() }
        repairResults()
        verifyNextResultBatch()
    }

    private func measureDiskSpace() {
        node.platform.results.fetchFreeBytes { [self] freeBytes in
            capacity.recordFreeBytes(freeBytes)
            let capacity = capacity
            node.queue.onLoop { queue in
                queue.owner.fileQuota = capacity.fileQuota(
                    replicaCount: queue.desiredReplicaCount, isAlsoInRegistry: node.registry.storesResults)
            }
        }
    }

    /// A warning if there is almost no disk space for more results.
    var warnings: [String] {
        guard capacity.isNearlyFull else { return [] }
        let remedy =
            !node.registry.storesResults
            ? ", or use a shorter result_ttl"
            : node.registry.isConnected ? "" : ", or restore Redis so that results can move there"
        let action =
            capacity.missingBytes > 0
            ? "free up disk space (\(capacity.missingBytes >> 20 + 1) MiB more is needed)"
            : "a node stores at most \(Limits.storedResults) results, so add nodes"
        return [
            "\(node.name) has no disk space for more large results (\(MessageText.formatCount(stored.count, "result")) in \(capacity.bytes >> 20) MiB, "
                + "of \(capacity.limit >> 20) MiB allowed). Tasks with a result over \(node.configuration.inlineResultBytes >> 10) KiB that "
                + "does not fit fail with result_not_kept unless another node has space; \(action)\(remedy)"
        ]
    }

    private func queryOwnersForUnneededResults() {
        let isLeaving = node.queue.onLoop { $0.isDraining }
        // When disk space is low, query the task owners sooner. They may have evicted results to free space, and this
        // node can then delete the files.
        let latest =
            node.now + (capacity.isNearlyFull ? Limits.resultCheckInterval - Limits.lowSpaceResultCheckInterval : .zero)
        let due = stored.filter { $0.value.nextCheck <= latest || isLeaving }.keys.indexSorted().prefix(
            Limits.resultsPerRequest)
        guard !isQueryingOwners, !due.isEmpty else { return }
        isQueryingOwners = true
        for id in due { stored[id]?.nextCheck = node.now + Limits.resultCheckInterval }
        let client = node.largeResults
        let queriedAt = node.now
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let retentionDecisions = await client.queryRetentionDecisions(for: Array(due))
            node.scheduler.execute {
                self.onLoop { $0.deleteUnneededResults(accordingTo: retentionDecisions, queriedAt: queriedAt) }
            }
        }
    }

    private func deleteUnneededResults(accordingTo retentionDecisions: [ResultID: ResultNeed], queriedAt: Instant) {
        isQueryingOwners = false
        deleteResults(
            retentionDecisions.keys.indexSorted().filter { id in
                guard let file = stored[id], file.since < queriedAt else { return false }
                switch retentionDecisions[id] {
                case .obsolete: return true
                // No owner knows the result, but keep it for a while. The outcome that refers to the result may still
                // be on its way to the task's next owner.
                case .unknown: return node.now - file.since > Limits.unknownResultRetention
                case .needed, nil: return false
                }
            })
    }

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
        wasLastBatchARepair = true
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
        wasLastBatchARepair = false
        let client = node.largeResults
        repairBatch(batch) { [self, node] id, result in
            let (without, haveAllResponded) = await client.findBadReplicas(of: id, location: result, among: members)
            if !haveAllResponded { node.scheduler.execute { self.onLoop { $0.plan.verifyAgainLater(id) } } }
            guard !without.isEmpty else { return nil }
            return await client.repairResult(
                id, location: result, among: members, replicaCount: copies, badReplicas: without)
        }
    }

    /// Verifies the size and checksum of the local replica of a result, and deletes the replica if it is corrupt.
    func verifyLocalReplica(_ request: ScrubResultRequest, completion: @escaping (CopyState) -> Void) {
        guard let file = stored[request.id] else { return completion(.lost) }
        guard file.byteCount == Int(request.byteCount) else {
            deleteCorruptReplica(of: request.id)
            return completion(.lost)
        }
        scrubsInProgress[request.id, default: 0] += 1
        verifyLocalReplica(request, fromOffset: 0, checksumSoFar: CRC32C()) { [self] state in
            scrubsInProgress[request.id, default: 1] -= 1
            if scrubsInProgress[request.id] == 0 { scrubsInProgress[request.id] = nil }
            completion(state)
        }
    }

    private func verifyLocalReplica(
        _ request: ScrubResultRequest, fromOffset offset: Int, checksumSoFar checksum: CRC32C,
        completion: @escaping (CopyState) -> Void
    ) {
        readPart(of: request.id, fromOffset: offset) { [self] result in
            guard case .success(let part) = result else { return completion(.unreadable) }
            var checksum = checksum
            checksum.update(part ?? [])
            let end = offset + (part?.count ?? 0)
            if let part, !part.isEmpty, end < Int(request.byteCount) {
                return verifyLocalReplica(request, fromOffset: end, checksumSoFar: checksum, completion: completion)
            }
            guard end == Int(request.byteCount), checksum.value == request.checksum else {
                deleteCorruptReplica(of: request.id)
                return completion(.lost)
            }
            completion(.intact)
        }
    }

    private func deleteCorruptReplica(of id: ResultID) {
        guard stored[id] != nil else { return }
        node.logger.error(
            "deleting a corrupt replica of a result", metadata: ["task": "\(id.task)", "token": "\(id.token)"])
        deleteResults([id])
    }
}

extension Limits {
    /// The maximum number of results that a node receives concurrently. Each result can be as large as
    /// `Limits.resultBytes`.
    static let incomingResults = 8
    /// How long a node waits for the next part of an incoming result before it discards the parts received so far.
    static let incomingResultTimeout = Duration.seconds(30)
    /// The maximum number of results that are loaded into memory concurrently.
    static let resultLoads = 8
    /// The interval at which a node checks its stored results and repairs the results of its own tasks.
    static let resultMaintenanceInterval = Duration.seconds(2)
    /// How often a node checks with a task's owner whether a stored result is still needed. The first check happens
    /// this long after the result is stored.
    static let resultCheckInterval = Duration.seconds(60)
    /// How often a node that is low on disk space checks with a task's owner whether a stored result is still needed.
    static let lowSpaceResultCheckInterval = Duration.seconds(5)
    /// How long a node keeps a stored result that no task owner knows. An owner learns of a result from the task's
    /// outcome report, so this period is longer than such a report can be in transit.
    static let unknownResultRetention = Duration.seconds(180)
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
