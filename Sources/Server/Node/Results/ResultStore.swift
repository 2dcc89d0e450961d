import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusService
package import ApusTaskLedger
import ApusWire
import DequeModule

/// Stores detached results on this node, each as a file in the data directory.
///
/// A file gets its final name once it is durable, and unfinished files are deleted at the next start. There is no
/// delete request. Instead, the store periodically queries the tasks' owners, and deletes a result that its owner no
/// longer needs or that no owner knows. A lost message, or an executor that dies between storing a result and reporting
/// it, therefore only wastes disk space for a while.
///
/// The same maintenance run repairs the results of this node's own tasks. If a holder has left, is draining or has
/// restarted with an empty disk, the result is copied to another node and the ledger is updated
/// (`LargeResultClient.repairResult`). Replicas are also verified against their checksums periodically (`ScrubPlan`),
/// and a corrupt or missing replica is replaced in the same way.
///
/// `@unchecked`: accessed only on the event loop.
final class ResultStore: @unchecked Sendable {
    let node: NodeContext

    private struct StoredEntry {
        var byteCount: Int
        /// The time of the next check with the owner whether the result is still needed.
        var nextCheck: Instant
        /// The time at which the result was last received, or the process start time. A result that no owner knows long
        /// after this time is deleted.
        var since: Instant
    }

    /// A result that is arriving in parts from another node.
    private struct Incoming {
        var byteCount: Int
        var bytes: [UInt8] = []
        var at: Instant
    }

    /// The state that determines whether any result needs repair. While it is unchanged, no new repair is needed.
    private struct RepairBasis: Equatable {
        var members: ResultHolders
        var copies: Int
        var changes: Int
    }

    private var stored: [ResultID: StoredEntry] = [:] { didSet { capacity.count = stored.count } }  // Bound: `Limits.storedResults`.
    private var incoming: [ResultID: Incoming] = [:]  // Bound: `Limits.incomingResults`.
    /// The disk usage of results, including writes in progress.
    private(set) var capacity = ResultCapacity()
    private var lastPart: UInt64 = 0
    private var loads = 0
    private var waiting: Deque<UnsafeContinuation<Void, Never>> = []
    private var timer: (any ScheduledAction)?
    private var isStopped = false
    private var isQueryingOwners = false
    private var isRepairing = false
    /// Results of this node's tasks that are being copied to nodes that are not yet recorded as holders.
    private(set) var repairing: Set<ResultID> = []  // Bound: one repair batch.
    /// The number of results of this node's tasks that have some, but too few, replicas.
    var underReplicatedCount = 0
    /// The number of results that no current member holds, and the absent holders of those results.
    var stranded: (count: Int, holders: Set<StoreHolder>) = (0, [])  // Bound: the holders of retained results.
    /// Holders that are no longer members, with the time at which this node noticed.
    var absences: [StoreHolder: Instant] = [:]  // Bound: one entry per member.
    /// The state in which all results of this node's tasks were last fully replicated.
    private var lastHealthyBasis: RepairBasis?
    /// The last result of the previous repair batch. The next batch starts after it, so that unrepairable results do
    /// not starve the others.
    private var lastRepaired: ResultID?
    private var plan: ScrubPlan
    private var scrubsFirst = false
    /// The number of checksum verifications in progress for each result.
    private var scrubsInProgress: [ResultID: Int] = [:]  // Bound: one entry per pending scrub request.

    /// Creates the store.
    ///
    /// - Parameter files: The names of the files in the data directory.
    init(_ node: NodeContext, files: [String]) {
        self.node = node
        let now = node.now
        plan = ScrubPlan(every: node.configuration.scrubInterval, at: now)
        for name in files {
            guard let (id, count) = ResultFile.parse(name) else { continue }
            stored[id] = StoredEntry(byteCount: count, nextCheck: now + Limits.resultCheckInterval, since: now)
            capacity.bytes += count
        }
    }

    var count: Int { stored.count }
    var tableStats: TableStats {
        TableStats("large_results", entries: stored.count, limit: Limits.storedResults)
    }

    func start() { runMaintenance() }

    func stop() {
        isStopped = true
        timer?.cancel()
    }

    // MARK: Storing

    /// Receives one part of a result from another node, and stores the result after the last part.
    func receivePart(_ request: StoreResultRequest, reply: @escaping @Sendable (Bool) -> Void) {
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
        guard partial.bytes.count < count else { return store(partial.bytes, as: request.id, completion: reply) }
        incoming[request.id] = partial
        reply(true)
    }

    /// Writes a result to disk.
    ///
    /// - Parameter completion: Receives false if there is no space, the write fails, or the existing replica is being
    ///   verified and may be corrupt.
    func store(_ bytes: [UInt8], as id: ResultID, completion: @escaping @Sendable (Bool) -> Void) {
        guard !isStopped, scrubsInProgress[id] == nil, capacity.hasSpace(forBytes: bytes.count) else {
            return completion(false)
        }
        lastPart += 1
        let part = ResultFile.partialFileName(lastPart)
        capacity.bytes += bytes.count
        var operations: [FileOperation] = [.create(part, reserving: bytes.count), .append(part, bytes)]
        if node.configuration.sync != .never { operations.append(.sync(part)) }
        operations += [.rename(part, to: ResultFile.fileName(for: id, byteCount: bytes.count)), .syncDirectory]
        node.platform.results.perform(operations) { [self] result in
            handleWriteResult(id, bytes.count, part, result, completion)
        }
    }

    private func handleWriteResult(
        _ id: ResultID, _ count: Int, _ part: String, _ result: Result<Void, FileFailure>,
        _ completion: @Sendable (Bool) -> Void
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
            deleteFile(part)
            completion(false)
        }
    }

    /// Restarts a result's retention because a sender now relies on it. Earlier responses from owners no longer apply.
    private func renewRetention(of id: ResultID) {
        stored[id]?.since = node.now
        stored[id]?.nextCheck = node.now + Limits.resultCheckInterval
    }

    private func remove(_ ids: [ResultID]) {
        for id in ids {
            guard let gone = stored.removeValue(forKey: id) else { continue }
            capacity.bytes -= gone.byteCount
            node.logger.debug(
                "deleting a result that this node no longer needs",
                metadata: ["task": "\(id.task)", "token": "\(id.token)"])
            deleteFile(ResultFile.fileName(for: id, byteCount: gone.byteCount))
        }
    }

    private func deleteFile(_ file: String) {
        node.platform.results.perform([.remove(file)]) { [node] result in
            _ = node.valueOrLog(result, at: .resultFile, "the file \(file) stays on disk until this node restarts")
        }
    }

    // MARK: Reading

    /// Reads the part of a result that starts at `offset`. The value is nil if the result is not stored here. A read
    /// error does not imply that it is missing.
    func read(_ id: ResultID, from offset: Int, completion: @escaping @Sendable (Result<[UInt8]?, SystemError>) -> Void)
    {
        guard let file = stored[id], offset < file.byteCount else { return completion(.success(nil)) }
        node.platform.results.load(
            ResultFile.fileName(for: id, byteCount: file.byteCount), from: offset, count: Limits.resultPartBytes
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
    func acquireLoadSlot(on _: isolated NodeLoop) async {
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
        for id in incoming.keys.sorted() where now - (incoming[id]?.at ?? now) > Limits.incomingResultTimeout {
            incoming[id] = nil
        }
        measureDiskSpace()
        queryOwnersForUnneededResults()
        // Scrubbing and repair exclude each other. Alternate which goes first, so that constant repairs cannot starve
        // scrubbing.
        scrubsFirst.toggle()
        if scrubsFirst { scrubNextResult() }
        repairResults()
        scrubNextResult()
        timer = node.scheduler.schedule(after: Limits.resultMaintenanceInterval) { [self] in runMaintenance() }
    }

    private func measureDiskSpace() {
        node.platform.results.freeBytes { [self] freeBytes in
            capacity.recordFreeBytes(freeBytes)
            let capacity = capacity
            node.components.queue.onLoop { queue in
                queue.owner.fileQuota = capacity.fileQuota(
                    copies: queue.desiredReplicaCount, isArchived: node.registry.storesResults)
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
        return [
            "\(node.name) has no disk space for more large results (\(MessageText.formatCount(stored.count, "result")) in \(capacity.bytes >> 20) MiB; the same amount "
                + "is reserved for the journal). Tasks with a result over \(node.configuration.inlineResultBytes >> 10) KiB "
                + "fail with result_not_kept unless another node has space; free up disk space\(remedy)"
        ]
    }

    private func queryOwnersForUnneededResults() {
        let isLeaving = node.components.queue.onLoop { $0.isDraining }
        // Check sooner when space is low, because owners may have evicted results for that reason.
        let latest =
            node.now + (capacity.isNearlyFull ? Limits.resultCheckInterval - Limits.lowSpaceResultCheckInterval : .zero)
        let due = stored.filter { $0.value.nextCheck <= latest || isLeaving }.keys.sorted().prefix(
            Limits.resultsPerRequest)
        guard !isQueryingOwners, !due.isEmpty else { return }
        isQueryingOwners = true
        for id in due { stored[id]?.nextCheck = node.now + Limits.resultCheckInterval }
        let client = LargeResultClient(node: node)
        let queriedAt = node.now
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let needs = await client.queryRetentionDecisions(for: Array(due))
            node.scheduler.execute { self.removeUnneeded(needs, queriedAt: queriedAt) }
        }
    }

    private func removeUnneeded(_ needs: [ResultID: ResultNeed], queriedAt: Instant) {
        isQueryingOwners = false
        remove(
            needs.keys.sorted().filter { id in
                guard let file = stored[id], file.since < queriedAt else { return false }
                switch needs[id] {
                case .obsolete: return true
                // An outcome that references the result may still be on its way to the task's next owner.
                case .unknown: return node.now - file.since > Limits.unknownResultRetention
                case .needed, nil: return false
                }
            })
    }

    /// The current repair basis. Nil if there is no view, or if nothing has changed since all results were fully
    /// replicated.
    private var basisToRepair: RepairBasis? {
        let now = node.components.queue.onLoop { queue in
            queue.resultHolders.map {
                RepairBasis(members: $0, copies: queue.desiredReplicaCount, changes: queue.owner.detachedChanges)
            }
        }
        return now == lastHealthyBasis ? nil : now
    }

    private func underReplicatedResults(_ now: RepairBasis) -> [(id: ResultID, result: DetachedResult)] {
        node.components.queue.onLoop { $0.owner.inspector.detachedResults }.filter { item in
            item.result.holders.count { now.members.contains($0) } < min(now.copies, now.members.alive.count)
        }
    }

    /// Returns the value that `underReplicatedCount` will have after the next maintenance run.
    func countUnderReplicated() -> Int {
        basisToRepair.map { now in
            underReplicatedResults(now).count { $0.result.holders.contains(where: now.members.contains) }
        } ?? 0
    }

    /// Starts repairing a batch of under-replicated results, if the basis has changed or an earlier repair is
    /// incomplete.
    private func repairResults() {
        guard !isRepairing, let now = basisToRepair else { return }
        let (members, copies) = (now.members, now.copies)
        let underReplicated = underReplicatedResults(now).sorted { $0.id < $1.id }
        let without = underReplicated.filter { !$0.result.holders.contains(where: members.contains) }
        underReplicatedCount = underReplicated.count - without.count
        stranded = (without.count, Set(without.flatMap(\.result.holders)))
        guard !underReplicated.isEmpty else { return lastHealthyBasis = now }
        let first = underReplicated.firstIndex { item in lastRepaired.map { $0 < item.id } ?? true } ?? 0
        let batch = Array((underReplicated[first...] + underReplicated[..<first]).prefix(Limits.repairedResults))
        lastRepaired = batch.last?.id
        let client = LargeResultClient(node: node)
        repairBatch(batch) { id, result in
            await client.repairResult(id, result, among: members, copies: copies)
        }
    }

    /// Processes the results one at a time. In the meantime, any holder that checks whether they are needed gets a
    /// positive response.
    ///
    /// - Parameter work: Returns a result's new holders, or nil if they are unchanged.
    private func repairBatch(
        _ batch: [(id: ResultID, result: DetachedResult)],
        by work: @escaping @Sendable (ResultID, DetachedResult) async -> [StoreHolder]?
    ) {
        isRepairing = true
        repairing = Set(batch.map(\.id))
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            for (id, result) in batch {
                let holders = await work(id, result)
                if let holders { node.scheduler.execute { self.recordNewHolders(id, to: holders) } }
            }
            node.scheduler.execute {
                self.isRepairing = false
                self.repairing = []
            }
        }
    }

    private func recordNewHolders(_ id: ResultID, to holders: [StoreHolder]) {
        node.logger.debug("a result moved to other nodes", metadata: ["task": "\(id.task)", "holders": "\(holders)"])
        node.components.queue.onLoop { queue in
            queue.owner.updateResultHolders(id, to: holders)
            queue.scheduleTurn()
        }
    }

    // MARK: Scrubbing

    /// Schedules the verification of an owned result after a reader found a corrupt or missing replica.
    func scheduleScrub(_ id: ResultID) { plan.markSuspect(id) }

    private func scrubNextResult() {
        let (members, copies) = node.components.queue.onLoop { ($0.resultHolders, $0.desiredReplicaCount) }
        guard !isRepairing, let members else { return }
        var batch: [(id: ResultID, result: DetachedResult)] = []
        var bytes = 0
        while batch.count < Limits.scrubbedResults, bytes < Limits.scrubbedBytes {
            let next = plan.nextResultToVerify(at: node.now) {
                node.components.queue.onLoop { $0.owner.inspector.detachedResults.map(\.id) }
            }
            guard let next else { break }
            let known = node.components.queue.onLoop { $0.owner.task(next.task)?.detachedResult }
            guard let known, known.id == next else { continue }
            batch.append(known)
            bytes += Int(known.result.byteCount)
        }
        guard !batch.isEmpty else { return }
        let client = LargeResultClient(node: node)
        repairBatch(batch) { id, result in
            let without = await client.verifyResultReplicas(id, result, among: members)
            guard !without.isEmpty else { return nil }
            return await client.repairResult(id, result, among: members, copies: copies, without: without)
        }
    }

    /// Verifies the size and checksum of the local replica of a result, and deletes the replica if it is corrupt.
    func verifyLocalReplica(_ request: ScrubResultRequest, completion: @escaping @Sendable (CopyState) -> Void) {
        guard let file = stored[request.id] else { return completion(.lost) }
        guard file.byteCount == Int(request.byteCount) else {
            removeCorrupt(request.id)
            return completion(.lost)
        }
        scrubsInProgress[request.id, default: 0] += 1
        verifyLocalReplica(request, from: 0, CRC32C()) { [self] state in
            scrubsInProgress[request.id, default: 1] -= 1
            if scrubsInProgress[request.id] == 0 { scrubsInProgress[request.id] = nil }
            completion(state)
        }
    }

    private func verifyLocalReplica(
        _ request: ScrubResultRequest, from offset: Int, _ checksum: CRC32C,
        _ completion: @escaping @Sendable (CopyState) -> Void
    ) {
        read(request.id, from: offset) { [self] result in
            guard case .success(let part) = result else { return completion(.unreadable) }
            var checksum = checksum
            checksum.update(part ?? [])
            let end = offset + (part?.count ?? 0)
            if let part, !part.isEmpty, end < Int(request.byteCount) {
                return verifyLocalReplica(request, from: end, checksum, completion)
            }
            guard end == Int(request.byteCount), checksum.value == request.checksum else {
                removeCorrupt(request.id)
                return completion(.lost)
            }
            completion(.intact)
        }
    }

    private func removeCorrupt(_ id: ResultID) {
        guard stored[id] != nil else { return }
        node.logger.error(
            "deleting a corrupt replica of a result", metadata: ["task": "\(id.task)", "token": "\(id.token)"])
        remove([id])
    }
}

/// The members that can store results.
struct ResultHolders: Hashable, Sendable {
    /// The members that are alive and not draining, in ascending order.
    var alive: [StoreHolder]
    /// The suspect members. Their replicas still count, but they receive no new ones.
    var suspect: [StoreHolder]

    func contains(_ holder: StoreHolder) -> Bool { alive.contains(holder) || suspect.contains(holder) }
}

/// Formats and parses the names of result files. A name includes the file size, which saves a `stat` call.
package enum ResultFile {
    package static func checksum(_ bytes: [UInt8]) -> UInt32 { CRC32C.checksum(of: bytes) }

    private static let prefix = "result-"
    private static let unfinished = ".part"

    package static func fileName(for id: ResultID, byteCount: Int) -> String {
        "\(prefix)\(id.task)-\(id.token.run)-\(id.token.term)-\(id.token.attempt)-\(byteCount)"
    }

    static func partialFileName(_ number: UInt64) -> String { "\(prefix)\(number)\(unfinished)" }

    /// Returns whether the file is an unfinished write of a previous process.
    static func isUnfinishedWrite(_ name: String) -> Bool { name.hasPrefix(prefix) && name.hasSuffix(unfinished) }

    package static func parse(_ name: String) -> (id: ResultID, byteCount: Int)? {
        guard name.hasPrefix(prefix), let task = TaskID(name.dropFirst(prefix.count).prefix(36)) else { return nil }
        let numbers = name.dropFirst(prefix.count + 36).split(separator: "-")
        guard numbers.count == 4, let run = UInt32(numbers[0]), let term = UInt64(numbers[1]),
            let attempt = UInt32(numbers[2]), let count = Int(numbers[3]), (1...Limits.resultBytes).contains(count)
        else { return nil }
        let id = ResultID(task: task, token: FencingToken(run: run, term: Term(term), attempt: attempt))
        return Self.fileName(for: id, byteCount: count) == name ? (id, count) : nil
    }
}

extension Limits {
    /// The maximum number of results that a node receives concurrently, each up to `resultBytes`.
    static let incomingResults = 8
    /// How long an incoming result waits for its next part.
    static let incomingResultTimeout = Duration.seconds(30)
    /// The maximum number of results that are loaded into memory concurrently.
    static let resultLoads = 8
    /// The interval at which a node checks its stored results and repairs the results of its own tasks.
    static let resultMaintenanceInterval = Duration.seconds(2)
    /// The interval between checks with the owner whether a result is still needed, and the delay before the first
    /// check.
    static let resultCheckInterval = Duration.seconds(60)
    /// The check interval when disk space is low.
    static let lowSpaceResultCheckInterval = Duration.seconds(5)
    /// How long a result that no owner knows is retained. It is longer than an outcome report can be in transit.
    static let unknownResultRetention = Duration.seconds(180)
    /// The maximum number of results repaired in one maintenance run.
    static let repairedResults = 64
    /// The interval in which all large results of a node's tasks are verified against their checksums.
    static let scrubInterval = Duration.seconds(86_400)
    /// The limits for one scrub batch. The batch ends with the result that reaches the byte limit.
    static let scrubbedResults = 100
    static let scrubbedBytes = 8 << 20
    /// How long a holder may take to verify one result.
    static let scrubTimeout = Duration.seconds(30)
}
