import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire
import DequeModule

/// Stores task results that are too large for a ledger. Each result is a file in this node's data directory.
///
/// Nodes never send requests to delete a result. Instead, the store periodically queries the owners of the tasks, and
/// deletes each result that its owner no longer needs or that no owner knows. A lost message therefore only wastes disk
/// space for a while. The same is true if a node dies after storing a result but before reporting it to the owner.
actor ResultStore: NodeActor {
    nonisolated let node: NodeContext

    private struct StoredEntry {
        var file: ResultFile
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

    /// Bound: at most `Limits.storedResults` entries.
    private var stored: [ResultID: StoredEntry] = [:] { didSet { capacity.count = stored.count } }
    private var incoming: [ResultID: Incoming] = [:]  // Bound: `Limits.incomingResultBytes` in total.
    /// The disk usage of results, including writes in progress.
    private(set) var capacity = ResultCapacity()
    private let writer: ResultFileWriter
    /// Further names of stored results, which a crash has left behind.
    private var duplicates: [ResultFile] = []  // Bound: one entry per file.
    private var loads = 0
    private var waiting: Deque<UnsafeContinuation<Void, Never>> = []
    private var timer: (any ScheduledAction)?
    private var isStopped = false
    private var isQueryingOwners = false
    /// The number of checksum verifications in progress for each result.
    private var scrubsInProgress: [ResultID: Int] = [:]  // Bound: at most one entry per pending verification request.

    /// Creates the store.
    ///
    /// - Parameter files: The names of the files in the data directory.
    init(_ node: NodeContext, files: [String]) {
        self.node = node
        let now = node.now
        writer = ResultFileWriter(node)
        for file in files.compactMap(ResultFile.init(name:)) {
            let entry = StoredEntry(file: file, nextCheck: now + Limits.resultCheckInterval, since: now)
            if let other = stored.updateValue(entry, forKey: file.id) {
                duplicates.append(other.file)
            } else {
                capacity.bytes += file.byteCount
            }
        }
        // Property observers do not run in an initializer.
        capacity.count = stored.count
    }

    var count: Int { stored.count }
    var tableStats: TableStats {
        TableStats("large_results", entries: stored.count, limit: Limits.storedResults)
    }

    func start() {
        for file in exchange(&duplicates, with: []) { writer.delete(file) }
        runMaintenance()
    }

    func stop() {
        isStopped = true
        timer?.cancel()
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
            let incomingBytes = incoming.values.reduce(count) { $0 + $1.byteCount }
            guard incomingBytes <= Limits.incomingResultBytes, capacity.hasSpace(forBytes: count) else {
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
        capacity.bytes += bytes.count
        writer.write(bytes, as: id) { [self, count = bytes.count] result in
            switch result {
            case .success(let file):
                let entry = StoredEntry(file: file, nextCheck: node.now + Limits.resultCheckInterval, since: node.now)
                if let earlier = stored.updateValue(entry, forKey: id)?.file {
                    capacity.bytes -= earlier.byteCount
                    if earlier != file { writer.delete(earlier) }
                }
                completion(true)
            case .failure(let error):
                capacity.bytes -= count
                node.logger.warning("cannot store a result on this node", metadata: ["reason": "\(error)"])
                completion(false)
            }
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
            capacity.bytes -= gone.file.byteCount
            node.logger.debug(
                "deleting a result that this node no longer needs",
                metadata: ["task": "\(id.task)", "token": "\(id.token)"])
            writer.delete(gone.file)
        }
    }

    // MARK: Reading

    /// Reads the part of a result that starts at byte `offset`. `completion` receives nil if this node does not store
    /// the result or `offset` is past its end. A read error does not mean that the result is missing.
    func readPart(
        of id: ResultID, fromOffset offset: Int, completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) {
        guard let file = stored[id]?.file, offset < file.byteCount else { return completion(.success(nil)) }
        node.platform.results.readRange(
            of: file.name, from: file.offset + offset, count: min(file.byteCount - offset, Limits.resultPartBytes)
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
        node.resultRepairer.onLoop { $0.repairOrVerifyNextBatch() }
        timer = node.scheduler.schedule(after: Limits.resultMaintenanceInterval) { [self] in runMaintenance() }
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

    // MARK: Scrubbing

    /// Verifies the size and checksum of the local replica of a result, and deletes the replica if it is corrupt.
    func verifyLocalReplica(_ request: ScrubResultRequest, completion: @escaping (CopyState) -> Void) {
        guard let file = stored[request.id]?.file else { return completion(.lost) }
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
    /// The maximum total size of the results that a node is receiving in parts.
    static let incomingResultBytes = 8 * resultBytes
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
}
