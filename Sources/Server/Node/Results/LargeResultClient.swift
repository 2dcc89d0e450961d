import ApusJournal
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Stores and fetches results that are too large for a ledger, and that are replicated separately on several nodes.
struct LargeResultClient: Sendable {
    let node: NodeContext

    /// Stores a large result on several nodes, up to the cluster's replica count. Among equally placed nodes, prefers
    /// this node, and then the nodes that replicate the task's ledger. Uses fewer nodes if too few have disk space.
    ///
    /// - Returns: The result's location, or nil if no node could store it.
    func storeLargeResult(_ bytes: [UInt8], of attempt: AttemptID) async -> DetachedResult? {
        let id = ResultID(task: attempt.id, token: attempt.token)
        let (members, copies) = await node.queue.resultPlacement
        let ledger = node.view?.ledger(attempt.ledger)
        let preferred = [node.name] + (ledger.map { [$0.primary.name] + $0.secondaries.map(\.name) } ?? [])
        func preferenceRank(of holder: StoreHolder) -> Int { preferred.firstIndex(of: holder.name) ?? preferred.count }
        let candidates = members.alive.indexSorted { (preferenceRank(of: $0), $0) < (preferenceRank(of: $1), $1) }
        var holders = await addReplicas(of: bytes, id: id, to: [], from: candidates, among: members, upTo: copies)
        if holders.isEmpty {
            // Waiting for this node's disk, even a stalled one, is better than failing the task. A draining node would
            // take the only replica with it, so it is used only if it is the last node.
            guard await !node.queue.isDraining || candidates.isEmpty,
                await node.awaitCallbackOnLoop({ done in
                    node.results.onLoop { $0.writeResult(bytes, as: id, completion: done) }
                })
            else { return nil }
            holders = [StoreHolder(name: node.name, store: node.profile.store)]
        }
        return DetachedResult(
            byteCount: UInt32(clamping: bytes.count), checksum: CRC32C.checksum(of: bytes),
            holders: holders.indexSorted())
    }

    /// Copies a result to the best placed candidates until it has `copies` replicas, and returns all its holders.
    private func addReplicas(
        of bytes: [UInt8], id: ResultID, to holders: [StoreHolder], from candidates: [StoreHolder],
        among members: ResultHolders, upTo copies: Int
    ) async -> [StoreHolder] {
        var (holders, candidates) = (holders, candidates)
        while holders.count < copies, let next = members.bestCandidate(among: candidates, joining: holders) {
            candidates.removeAll { $0 == next }
            if await trySendResult(bytes, id: id, to: next) { holders.append(next) }
        }
        return holders
    }

    /// Sends a result to the node `holder`. Returns true once the result is on that node's disk, or false if the
    /// transfer failed.
    private func trySendResult(_ bytes: [UInt8], id: ResultID, to holder: StoreHolder) async -> Bool {
        if holder.name == node.name {
            return await node.awaitCallbackOnLoop { [node] done in
                node.results.onLoop {
                    $0.writeResult(
                        bytes, as: id, completion: node.withTimeout(Limits.resultPartTimeout, fallback: false, done))
                }
            }
        }
        var offset = 0
        while offset < bytes.count {
            let part = Array(bytes[offset..<min(offset + Limits.resultPartBytes, bytes.count)])
            let request = StoreResultRequest(
                id: id, byteCount: UInt32(clamping: bytes.count), offset: UInt32(clamping: offset), part: part)
            guard
                case .success(true) = await node.rpc.call(
                    .storeResult, request, at: holder.name, within: Limits.resultPartTimeout)
            else { return false }
            offset += part.count
        }
        return true
    }

    /// Fetches a large result from any reachable node that stores it. Notifies the task's owner if a replica is missing
    /// or corrupt.
    func loadLargeResult(_ id: ResultID, location result: DetachedResult) async -> LoadedResult {
        let (loaded, hasBadReplica) = await fetchResultFromAnyReplica(id, location: result)
        if hasBadReplica { await reportBadReplica(id) }
        return loaded
    }

    private func fetchResultFromAnyReplica(
        _ id: ResultID, location result: DetachedResult
    ) async -> (result: LoadedResult, hasBadReplica: Bool) {
        await node.results.acquireLoadSlot()
        var loaded: [UInt8]?
        var isAnyHolderUnreachable = false
        var hasBadReplica = false
        // Try this node's own disk first, and the nodes that would probably time out last.
        let alive = await node.queue.resultHolders?.alive ?? []
        func rank(of holder: StoreHolder) -> Int { !alive.contains(holder) ? 2 : holder.name == node.name ? 0 : 1 }
        for holder in result.holders.indexSorted(by: { (rank(of: $0), $0) < (rank(of: $1), $1) }) where loaded == nil {
            switch await fetchResult(id, byteCount: Int(result.byteCount), from: holder) {
            case .available(let bytes) where CRC32C.checksum(of: bytes) == result.checksum: loaded = bytes
            case .available:
                node.logger.error(
                    "a stored result is corrupt", metadata: ["task": "\(id.task)", "at": "\(holder.name)"])
                hasBadReplica = true
            case .lost: hasBadReplica = true
            case .unreachable:
                if await !node.resultRepairer.isPermanentlyLost(holder) { isAnyHolderUnreachable = true }
            }
        }
        await node.results.releaseLoadSlot()
        if let loaded { return (.available(loaded), hasBadReplica) }
        return (isAnyHolderUnreachable ? .unreachable : .lost, hasBadReplica)
    }

    private func fetchResult(_ id: ResultID, byteCount: Int, from holder: StoreHolder) async -> LoadedResult {
        var bytes: [UInt8] = []
        while bytes.count < byteCount {
            let request = FetchResultRequest(id: id, offset: UInt32(clamping: bytes.count))
            switch await node.rpc.call(.readResult, request, at: holder.name, within: Limits.resultPartTimeout) {
            case .success(let part?):
                guard !part.isEmpty, bytes.count + part.count <= byteCount else { return .lost }
                if bytes.isEmpty { bytes.reserveCapacity(byteCount) }
                bytes += part
            case .success(nil): return .lost
            case .failure: return .unreachable
            }
        }
        return .available(bytes)
    }

    /// Returns `lookup` with the task's large result loaded into it. If the result is temporarily unreachable, the
    /// whole task is reported as unavailable, because a client would mistake a missing result for an empty one.
    func attachingLargeResult(to lookup: TaskLookup, reserveResponseBytes: @Sendable (Int) async -> Bool) async
        -> TaskLookup
    {
        guard case .found(var task) = lookup, let detached = task.detached, let token = task.finalToken else {
            return lookup
        }
        guard await reserveResponseBytes(Int(detached.byteCount)) else {
            return .unavailable(
                "\(node.name) cannot buffer this large result until slow clients have read their responses; try again")
        }
        switch await loadLargeResult(ResultID(task: task.id, token: token), location: detached) {
        case .available(let bytes): task.result = bytes
        case .unreachable:
            let holders = detached.holders.map(\.name.rawValue).joined(separator: ", ")
            return .unavailable(
                "task \(task.id) completed, but no node that stores its \(detached.byteCount)-byte result is reachable "
                    + "(\(holders)); try again")
        case .lost: task.markResultLost()
        }
        return .found(task)
    }

    /// Copies a large result to more nodes, to replace replicas that are unusable, badly placed or on departed nodes.
    ///
    /// - Parameter badReplicas: The nodes whose replicas are unusable. Such a node may receive a new replica, unless
    ///   its state is `.unreadable`.
    /// - Returns: The new list of nodes that store the result, or nil if no replica is readable or no node accepted a
    ///   new one.
    func repairResult(
        _ id: ResultID, location result: DetachedResult, among members: ResultHolders, replicaCount: Int,
        badReplicas: [StoreHolder: CopyState] = [:]
    ) async -> [StoreHolder]? {
        guard
            let (kept, candidates) = members.repair(
                of: result.holders.filter { badReplicas[$0] == nil }, copies: replicaCount),
            case .available(let bytes) = await fetchResultFromAnyReplica(id, location: result).result
        else { return nil }
        let holders = await addReplicas(
            of: bytes, id: id, to: kept, from: candidates.filter { badReplicas[$0] != .unreadable }, among: members,
            upTo: max(replicaCount, kept.count + 1))
        guard holders.count > kept.count else { return nil }
        guard holders.count < replicaCount else { return holders.indexSorted() }
        // Absent nodes stay listed until the result has all its replicas. They may return, and would delete an unlisted
        // replica.
        let absent = result.holders.filter { old in
            badReplicas[old] == nil && !holders.contains { $0.name == old.name }
        }
        return (holders + absent).prefix(Limits.copies).indexSorted()
    }

    /// Makes each live node that stores the result read and verify its replica.
    ///
    /// - Returns: The nodes whose replicas are unusable. Nodes that do not respond are omitted.
    func findBadReplicas(
        of id: ResultID, location result: DetachedResult, among members: ResultHolders
    ) async -> (replicas: [StoreHolder: CopyState], haveAllResponded: Bool) {
        var found: [StoreHolder: CopyState] = [:]
        var haveAllResponded = !result.holders.contains(where: members.suspect.contains)
        let request = ScrubResultRequest(id: id, byteCount: result.byteCount, checksum: result.checksum)
        for holder in result.holders where members.alive.contains(holder) {
            let response = await node.rpc.call(.scrubResult, request, at: holder.name, within: Limits.scrubTimeout)
            // Dropped: the error, because the caller repeats the verification.
            guard case .success(let state) = response else {
                haveAllResponded = false
                continue
            }
            if state != .intact { found[holder] = state }
        }
        return (found, haveAllResponded)
    }

    /// Reports a corrupt or missing replica to the owner of the ledger that accepted the task. If the task has since
    /// moved to another ledger, the next periodic verification finds the problem instead.
    private func reportBadReplica(_ id: ResultID) async {
        guard let view = node.view else { return }
        let owners = view.ledgers.filter { TaskID.tag(of: $0.id) == id.task.ledgerTag }.map(\.primary.name)
        node.scheduler.execute { [node] in
            for owner in Set(owners).indexSorted().compactMap(node.nodeID) {
                node.rpc.notify(.reportBadReplica, id, to: owner)
            }
        }
    }

    /// Determines which of these large results this node must keep, by querying the nodes that own their tasks. A
    /// result is omitted if a node that might own its task is unreachable.
    ///
    /// The owner of the ledger that accepted each task is queried first. For tasks that are not found there, all owners
    /// are queried.
    func queryRetentionDecisions(for ids: [ResultID]) async -> [ResultID: ResultNeed] {
        guard let view = node.view else { return [:] }
        var byOwner: [NodeName: [ResultID]] = [:]
        for id in ids {
            let hinted = view.ledgers.filter { TaskID.tag(of: $0.id) == id.task.ledgerTag }
            for name in Set(hinted.map(\.primary.name)).indexSorted() { byOwner[name, default: []].append(id) }
        }
        var found: [ResultID: ResultNeed] = [:]
        for (name, requested) in byOwner.indexSorted(by: { $0.key < $1.key }) {
            for (id, need) in zip(requested, await fetchRetentionDecisions(for: requested, from: name) ?? [])
            where need != .unknown {
                found[id] = need
            }
        }
        let remainder = ids.filter { found[$0] == nil }
        // An unavailable ledger might contain the remaining tasks, so they cannot be reported as unknown.
        guard !remainder.isEmpty, view.ledgers.allSatisfy({ $0.isAvailable(in: view) }) else { return found }
        var allOwnersResponded = true
        for name in Set(view.ledgers.map(\.primary.name)).indexSorted() {
            guard let responses = await fetchRetentionDecisions(for: remainder, from: name) else {
                allOwnersResponded = false
                continue
            }
            for (id, need) in zip(remainder, responses) where need != .unknown { found[id] = need }
        }
        if allOwnersResponded { for id in remainder where found[id] == nil { found[id] = .unknown } }
        return found
    }

    private func fetchRetentionDecisions(for ids: [ResultID], from name: NodeName) async -> [ResultNeed]? {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        guard
            case .success(let needs) = await node.rpc.call(
                .resultNeeds, ResultNeedsRequest(holder: me, ids: ids), at: name, within: .seconds(2)),
            needs.count == ids.count
        else { return nil }
        return needs
    }
}

/// The outcome of fetching a large result from the nodes that store it.
enum LoadedResult: Sendable {
    case available([UInt8])
    /// A node that stores the result is currently unreachable.
    case unreachable
    /// No node has the result any more, because each replica is lost, is corrupt, or is on a node that left the cluster
    /// long ago.
    case lost
}

extension TaskSnapshot {
    /// The task's result, whether it is inline or stored separately. Nil if the task has no result.
    var inlineOrDetachedResult: TaskResult? { result.map { .inline($0) } ?? detached.map { .detached($0) } }

    /// Marks the task's large result as lost on every node that stored it, and sets the error `result_lost`.
    mutating func markResultLost() {
        guard let bytes = detached?.byteCount else { return }
        detached?.holders = []
        failure = TaskFailure(
            type: "result_lost",
            message:
                "the task completed, but every disk that stored its \(bytes)-byte result was lost; submit the task "
                + "again if you need the result", isRetryable: false)
    }
}

extension Limits {
    /// The timeout for sending or fetching one part of a large result. It includes the disk sync after the last part.
    static let resultPartTimeout = Duration.seconds(5)
}
