import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusService
package import ApusTaskLedger
import ApusWire
import DequeModule

/// The detached results that this node keeps, each as a file in its folder.
///
/// A file appears under its name when all of it is durable; what was not finished is removed at the next start. Nobody tells
/// a node to remove one: from time to time it asks those who own the tasks whether they still need it, and removes it when
/// one of them says that they do not, or when none of them knows the task. So a lost message, or an executor that dies
/// between keeping a result and reporting it, costs some disk for a while, and nothing else.
///
/// The same round looks after the results of this node's own tasks: if somebody who kept one has left, drains, or came back
/// with an empty disk, another node is given it, and the ledger is told (`NodeService.mend`). And it has the copies read and
/// compared with their checksums now and then (`ScrubPlan`): one that is damaged, or gone, is replaced in the same way.
///
/// `@unchecked`: only touched on the loop.
final class ResultStore: @unchecked Sendable {
    let node: NodeContext

    private struct StoredEntry {
        var byteCount: Int
        /// When its owner is asked (again) whether it is needed.
        var nextCheck: Instant
        /// When it came, or was handed over again, or when this process began: what nobody knows for long after that is
        /// removed.
        var since: Instant
    }

    /// What comes from another node, part by part.
    private struct Incoming {
        var byteCount: Int
        var bytes: [UInt8] = []
        var at: Instant
    }

    /// As long as all of this is the same, nothing is missing.
    private struct RepairBasis: Equatable {
        var members: ResultHolders
        var copies: Int
        var changes: Int
    }

    private var stored: [ResultID: StoredEntry] = [:] { didSet { capacity.count = stored.count } }  // Bound: `Limits.keptResults`.
    private var incoming: [ResultID: Incoming] = [:]  // Bound: `Limits.incomingResults`.
    /// With what is on its way to the disk.
    private(set) var capacity = ResultCapacity()
    private var lastPart: UInt64 = 0
    private var loads = 0
    private var waiting: Deque<UnsafeContinuation<Void, Never>> = []
    private var timer: (any ScheduledAction)?
    private var isStopped = false
    private var isQueryingOwners = false
    private var isRepairing = false
    /// Results of this node's tasks that are being given to others, who are no holders yet.
    private(set) var repairing: Set<ResultID> = []  // Bound: one batch.
    /// Results of this node's tasks that have too few copies, though some.
    var underReplicatedCount = 0
    /// Those of which no member has one, and who has.
    var stranded: (count: Int, holders: Set<StoreHolder>) = (0, [])  // Bound: results that are kept.
    /// Holders that are no members, and since when that is known.
    var absences: [StoreHolder: Instant] = [:]  // Bound: members.
    /// What things were like when all results of this node's tasks had their holders.
    private var lastHealthyBasis: RepairBasis?
    /// The last one that was given to others, or was to be: some cannot be mended any more, and must not keep the rest from it.
    private var lastRepaired: ResultID?
    private var plan: ScrubPlan
    private var scrubsFirst = false
    /// Copies that are being compared with their checksums, and how often.
    private var scrubsInProgress: [ResultID: Int] = [:]  // Bound: requests of owners.

    /// - Parameter files: the names that were found in the folder.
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

    // MARK: Keeping

    /// A part of a result, from the node that has run the task.
    func receivePart(_ request: StoreResultRequest, reply: @escaping @Sendable (Bool) -> Void) {
        guard scrubsInProgress[request.id] == nil else { return reply(false) }
        if stored[request.id] != nil {
            renew(request.id)
            return reply(true)
        }
        let count = Int(request.byteCount)
        var partial = incoming.removeValue(forKey: request.id)
        if request.offset == 0 {
            guard incoming.count < Limits.incomingResults, capacity.fits(count) else { return reply(false) }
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

    /// - Parameter completion: false: there is no room for it, the disk fails, or the copy that is here may turn out to be
    ///   damaged just now.
    func store(_ bytes: [UInt8], as id: ResultID, completion: @escaping @Sendable (Bool) -> Void) {
        guard !isStopped, scrubsInProgress[id] == nil, capacity.fits(bytes.count) else { return completion(false) }
        lastPart += 1
        let part = ResultFile.partName(lastPart)
        capacity.bytes += bytes.count
        var operations: [FileOperation] = [.create(part, reserving: bytes.count), .append(part, bytes)]
        if node.configuration.sync != .never { operations.append(.sync(part)) }
        operations += [.rename(part, to: ResultFile.name(id, bytes.count)), .syncDirectory]
        node.resultFiles.perform(operations) { [self] result in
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
            renew(id)
            completion(true)
        case .failure(let failure):
            capacity.bytes -= count
            node.logger.warning("cannot store a result on this node", metadata: ["reason": "\(failure.error)"])
            discard(part)
            completion(false)
        }
    }

    /// Somebody counts on it from now on: what owners said before does not hold any more.
    private func renew(_ id: ResultID) {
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
            discard(ResultFile.name(id, gone.byteCount))
        }
    }

    private func discard(_ file: String) {
        node.resultFiles.perform([.remove(file)]) { [node] result in
            _ = node.valueOrLog(result, at: .resultFile, "the file \(file) stays on disk until this node restarts")
        }
    }

    // MARK: Reading

    /// A part of a result from `offset` on; nil: it is not here. A disk that cannot be read now says nothing about that.
    func read(_ id: ResultID, from offset: Int, completion: @escaping @Sendable (Result<[UInt8]?, SystemError>) -> Void)
    {
        guard let file = stored[id], offset < file.byteCount else { return completion(.success(nil)) }
        node.resultFiles.load(
            ResultFile.name(id, file.byteCount), from: offset, count: Limits.resultPartBytes
        ) { [node] result in
            if case .failure(let error) = result {
                node.logger.error(
                    "cannot read a stored result", metadata: ["task": "\(id.task)", "reason": "\(error)"])
            }
            completion(result)
        }
    }

    /// Few results are brought together at a time, since each may be large. Has to be followed by `endLoad`.
    func beginLoad(on _: isolated NodeLoop) async {
        guard loads >= Limits.resultLoads else {
            loads += 1
            return
        }
        // Unchecked: of a node that ends nobody waits any longer.
        await withUnsafeContinuation { waiting.append($0) }
    }

    func endLoad() {
        if let next = waiting.popFirst() { next.resume() } else { loads -= 1 }
    }

    // MARK: From time to time

    private func runMaintenance() {
        guard !isStopped else { return }
        let now = node.now
        for id in incoming.keys.sorted() where now - (incoming[id]?.at ?? now) > Limits.incomingResultTimeout {
            incoming[id] = nil
        }
        measureDiskSpace()
        queryOwners()
        // One of them at a time: neither keeps the other from its turn, though there may always be something to mend.
        scrubsFirst.toggle()
        if scrubsFirst { scrub() }
        repairResults()
        scrub()
        timer = node.scheduler.schedule(after: Limits.resultMaintenanceInterval) { [self] in runMaintenance() }
    }

    private func measureDiskSpace() {
        node.resultFiles.freeBytes { [self] freeBytes in
            capacity.recordFreeBytes(freeBytes)
            let capacity = capacity
            node.components.queue.onLoop { queue in
                queue.owner.fileQuota = capacity.share(
                    copies: queue.desiredReplicaCount, isArchived: node.registry.storesResults)
            }
        }
    }

    /// What a person should know of it.
    var warnings: [String] {
        guard capacity.isNearlyFull else { return [] }
        let remedy =
            !node.registry.storesResults
            ? ", or use a shorter result_ttl"
            : node.registry.isConnected ? "" : ", or restore Redis so that results can move there"
        return [
            "\(node.name) has no disk space for more large results (\(MessageText.count(stored.count, "result")) in \(capacity.bytes >> 20) MiB; the same amount "
                + "is reserved for the journal). Tasks with a result over \(node.configuration.inlineResultBytes >> 10) KiB "
                + "fail with result_not_kept unless another node has space; free up disk space\(remedy)"
        ]
    }

    private func queryOwners() {
        let isLeaving = node.components.queue.onLoop { $0.isDraining }
        // Owners may have let go of some for that.
        let latest =
            node.now + (capacity.isNearlyFull ? Limits.resultCheckInterval - Limits.lowSpaceResultCheckInterval : .zero)
        let due = stored.filter { $0.value.nextCheck <= latest || isLeaving }.keys.sorted().prefix(
            Limits.resultsPerRequest)
        guard !isQueryingOwners, !due.isEmpty else { return }
        isQueryingOwners = true
        for id in due { stored[id]?.nextCheck = node.now + Limits.resultCheckInterval }
        let service = NodeService(node)
        let queriedAt = node.now
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let needs = await service.resultNeeds(of: Array(due))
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
                // An outcome that names it may still be on its way to the task's next owner.
                case .unknown: return node.now - file.since > Limits.unknownResultRetention
                case .needed, nil: return false
                }
            })
    }

    /// Nil: there is no view, or nothing has changed since nothing was missing.
    private var basisToRepair: RepairBasis? {
        let now = node.components.queue.onLoop { queue in
            queue.resultHolders.map {
                RepairBasis(members: $0, copies: queue.desiredReplicaCount, changes: queue.owner.detachedChanges)
            }
        }
        return now == lastHealthyBasis ? nil : now
    }

    private func underReplicated(_ now: RepairBasis) -> [(id: ResultID, result: DetachedResult)] {
        node.components.queue.onLoop { $0.owner.detachedResults }.filter { item in
            item.result.holders.count { now.members.contains($0) } < min(now.copies, now.members.alive.count)
        }
    }

    /// What `short` will be in the next round.
    func countUnderReplicated() -> Int {
        basisToRepair.map { now in
            underReplicated(now).count { $0.result.holders.contains(where: now.members.contains) }
        } ?? 0
    }

    /// Only when something has changed among those who may keep results, or could not be mended before.
    private func repairResults() {
        guard !isRepairing, let now = basisToRepair else { return }
        let (members, copies) = (now.members, now.copies)
        let underReplicated = underReplicated(now).sorted { $0.id < $1.id }
        let without = underReplicated.filter { !$0.result.holders.contains(where: members.contains) }
        underReplicatedCount = underReplicated.count - without.count
        stranded = (without.count, Set(without.flatMap(\.result.holders)))
        guard !underReplicated.isEmpty else { return lastHealthyBasis = now }
        let first = underReplicated.firstIndex { item in lastRepaired.map { $0 < item.id } ?? true } ?? 0
        let batch = Array((underReplicated[first...] + underReplicated[..<first]).prefix(Limits.repairedResults))
        lastRepaired = batch.last?.id
        let service = NodeService(node)
        repairBatch(batch) { id, result in
            await service.repairResult(id, result, among: members, copies: copies)
        }
    }

    /// One after the other. Who keeps them, and is asked meanwhile whether that is needed, is told so.
    ///
    /// - Parameter work: returns who keeps a result now, if those are others than before.
    private func repairBatch(
        _ batch: [(id: ResultID, result: DetachedResult)],
        by work: @escaping @Sendable (ResultID, DetachedResult) async -> [StoreHolder]?
    ) {
        isRepairing = true
        repairing = Set(batch.map(\.id))
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            for (id, result) in batch {
                let holders = await work(id, result)
                if let holders { node.scheduler.execute { self.recordMove(id, to: holders) } }
            }
            node.scheduler.execute {
                self.isRepairing = false
                self.repairing = []
            }
        }
    }

    private func recordMove(_ id: ResultID, to holders: [StoreHolder]) {
        node.logger.debug("a result moved to other nodes", metadata: ["task": "\(id.task)", "holders": "\(holders)"])
        node.components.queue.onLoop { queue in
            queue.owner.updateResultHolders(id, to: holders)
            queue.scheduleTurn()
        }
    }

    // MARK: Scrubbing

    /// Somebody was handed a damaged copy of a result of this node's task, or none.
    func scheduleScrub(_ id: ResultID) { plan.markSuspect(id) }

    private func scrub() {
        let (members, copies) = node.components.queue.onLoop { ($0.resultHolders, $0.desiredReplicaCount) }
        guard !isRepairing, let members else { return }
        var batch: [(id: ResultID, result: DetachedResult)] = []
        var bytes = 0
        while batch.count < Limits.scrubbedResults, bytes < Limits.scrubbedBytes {
            let next = plan.nextResult(at: node.now) {
                node.components.queue.onLoop { $0.owner.detachedResults.map(\.id) }
            }
            guard let next else { break }
            let known = node.components.queue.onLoop { $0.owner.task(next.task)?.detachedResult }
            guard let known, known.id == next else { continue }
            batch.append(known)
            bytes += Int(known.result.byteCount)
        }
        guard !batch.isEmpty else { return }
        let service = NodeService(node)
        repairBatch(batch) { id, result in
            let without = await service.verifyResultReplicas(id, result, among: members)
            guard !without.isEmpty else { return nil }
            return await service.repairResult(id, result, among: members, copies: copies, without: without)
        }
    }

    /// Reads what is kept here of a result, and gives it up if that is not what it should be.
    func scrub(_ request: ScrubResultRequest, completion: @escaping @Sendable (CopyState) -> Void) {
        guard let file = stored[request.id] else { return completion(.lost) }
        guard file.byteCount == Int(request.byteCount) else {
            removeCorrupt(request.id)
            return completion(.lost)
        }
        scrubsInProgress[request.id, default: 0] += 1
        scrub(request, from: 0, CRC32C()) { [self] state in
            scrubsInProgress[request.id, default: 1] -= 1
            if scrubsInProgress[request.id] == 0 { scrubsInProgress[request.id] = nil }
            completion(state)
        }
    }

    private func scrub(
        _ request: ScrubResultRequest, from offset: Int, _ checksum: CRC32C,
        _ completion: @escaping @Sendable (CopyState) -> Void
    ) {
        read(request.id, from: offset) { [self] result in
            guard case .success(let part) = result else { return completion(.unreadable) }
            var checksum = checksum
            checksum.update(part ?? [])
            let end = offset + (part?.count ?? 0)
            if let part, !part.isEmpty, end < Int(request.byteCount) {
                return scrub(request, from: end, checksum, completion)
            }
            guard end == Int(request.byteCount), checksum.value == request.checksum else {
                removeCorrupt(request.id)
                return completion(.lost)
            }
            completion(.intact)
        }
    }

    /// What is left of it is of no use to anybody.
    private func removeCorrupt(_ id: ResultID) {
        guard stored[id] != nil else { return }
        node.logger.error(
            "deleting a corrupt replica of a result", metadata: ["task": "\(id.task)", "token": "\(id.token)"])
        remove([id])
    }
}

/// Members that may keep results.
struct ResultHolders: Hashable, Sendable {
    /// Those that live and do not leave, ascending.
    var alive: [StoreHolder]
    /// Those of whom that is not sure now: what they have counts, and they get no more.
    var suspect: [StoreHolder]

    func contains(_ holder: StoreHolder) -> Bool { alive.contains(holder) || suspect.contains(holder) }
}

/// The names of files with results. They tell the size, so that it need not be looked up.
package enum ResultFile {
    package static func checksum(_ bytes: [UInt8]) -> UInt32 { CRC32C.checksum(of: bytes) }

    private static let prefix = "result-"
    private static let unfinished = ".part"

    package static func name(_ id: ResultID, _ byteCount: Int) -> String {
        "\(prefix)\(id.task)-\(id.token.run)-\(id.token.term)-\(id.token.attempt)-\(byteCount)"
    }

    static func partName(_ number: UInt64) -> String { "\(prefix)\(number)\(unfinished)" }

    /// Something that was not finished when the process ended.
    static func isLeftOver(_ name: String) -> Bool { name.hasPrefix(prefix) && name.hasSuffix(unfinished) }

    package static func parse(_ name: String) -> (id: ResultID, byteCount: Int)? {
        guard name.hasPrefix(prefix), let task = TaskID(name.dropFirst(prefix.count).prefix(36)) else { return nil }
        let numbers = name.dropFirst(prefix.count + 36).split(separator: "-")
        guard numbers.count == 4, let run = UInt32(numbers[0]), let term = UInt64(numbers[1]),
            let attempt = UInt32(numbers[2]), let count = Int(numbers[3]), (1...Limits.resultBytes).contains(count)
        else { return nil }
        let id = ResultID(task: task, token: FencingToken(run: run, term: Term(term), attempt: attempt))
        return Self.name(id, count) == name ? (id, count) : nil
    }
}

extension Limits {
    /// Results that come from other nodes at a time, each up to `resultBytes`.
    static let incomingResults = 8
    /// The next part has to come within this.
    static let incomingResultTimeout = Duration.seconds(30)
    /// Results that are brought together at a time.
    static let resultLoads = 8
    /// How often a node looks after what it keeps, and after the results of its tasks.
    static let resultMaintenanceInterval = Duration.seconds(2)
    /// How often an owner is asked whether a result is needed; and how long after it came for the first time.
    static let resultCheckInterval = Duration.seconds(60)
    /// The same where there is little room.
    static let lowSpaceResultCheckInterval = Duration.seconds(5)
    /// What nobody knows is kept for so long: longer than a report of its outcome may be under way.
    static let unknownResultRetention = Duration.seconds(180)
    /// Results that are given to other nodes in one round.
    static let repairedResults = 64
    /// All large results of a node's tasks are compared with their checksums once in so long.
    static let scrubInterval = Duration.seconds(86_400)
    /// In one round; after the result that reaches the bytes there is no other one.
    static let scrubbedResults = 100
    static let scrubbedBytes = 8 << 20
    /// A holder has so long to read one result.
    static let scrubTimeout = Duration.seconds(30)
}
