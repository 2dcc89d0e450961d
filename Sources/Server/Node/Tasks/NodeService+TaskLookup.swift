import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Finding, listing and cancelling tasks anywhere in the cluster.
extension NodeService {
    /// Looks up a task on the primary of the ledger that its ID refers to, then on all other nodes, and finally in the
    /// registry. Returns `unknown` only if every node that could have the task has responded.
    func task(_ id: TaskID, wait: Duration?, hasCapacity: @Sendable (Int) async -> Bool) async -> TaskLookup {
        await attachingResult(pollTask(id, wait: wait), hasCapacity)
    }

    private func pollTask(_ id: TaskID, wait: Duration?) async -> TaskLookup {
        let deadline = node.now + (wait ?? .zero)
        while true {
            let startedAt = node.now
            let remainder = max(deadline - startedAt, .zero)
            // Wait in slices, so that a request ends soon after the client disconnects or the server stops.
            let response = await findTask(id, wait: min(remainder, Limits.longPollSlice))
            if node.now >= deadline || Task.isCancelled { return response }
            switch response {
            case .found(let snapshot) where snapshot.status.isFinal: return response
            case .archived, .expired: return response
            // If the ID's timestamp is far in the past or in the future, the task is not merely changing owners.
            case .unknown where abs(id.createdAt.milliseconds - node.timestamp.milliseconds) > 60_000: return response
            case .found, .unknown, .unavailable: break
            }
            let pause = Limits.lookupRetryDelay - (node.now - startedAt)
            // A cancellation during this sleep is detected in the next iteration.
            if pause > .zero { await sleep(min(pause, remainder)) }
        }
    }

    /// Sleeps on the node's scheduler, which may use a simulated clock.
    func sleep(_ duration: Duration) async {
        // The continuation is unchecked because a node that stops never resumes it.
        await withUnsafeContinuation { continuation in
            node.scheduler.execute { [node] in
                _ = node.scheduler.schedule(after: duration) { continuation.resume() }
            }
        }
    }

    /// Looks up a task once in the ledgers and the registry, without fetching a large result.
    ///
    /// - Parameter needsCurrentRun: the registry may hold the failure of an earlier run. If this is true, such a
    ///   document is returned only when every node that could own a later run has responded.
    func findTask(_ id: TaskID, wait: Duration, needsCurrentRun: Bool = false) async -> TaskLookup {
        let view = node.view
        var queried: Set<NodeName> = []
        var problems: [NodeName: String] = [:]
        var isEvicted = false
        func queryNode(_ name: NodeName, wait: Duration) async -> TaskSnapshot? {
            queried.insert(name)
            switch await node.rpc.call(
                .lookup, LookupRequest(id: id, wait: wait), at: name,
                within: wait + Limits.outcomeCommitTimeout + .milliseconds(500))
            {
            case .success(.found(let record)):
                return TaskSnapshot(record, owner: name, in: view, at: node.now, timestamp: node.timestamp)
            case .success(.unknown(let number)):
                if number != view?.number { problems[name] = "\(name) is applying a membership change" }
            case .success(.evicted): isEvicted = true
            case .success(.unsettled): problems[name] = "\(name) has the task, but cannot confirm its status yet"
            case .failure(let error): problems[name] = "cannot reach \(name) (\(error.explanation))"
            }
            return nil
        }
        for ledger in view?.ledgers.filter({ TaskID.tag(of: $0.id) == id.ledgerTag }) ?? []
        where !queried.contains(ledger.primary.name) {
            if let found = await queryNode(ledger.primary.name, wait: wait) { return .found(found) }
        }
        // The owner has evicted the task, so no other node can have it.
        if isEvicted { return await lookUpInRegistry(id, view, problems, isEvicted: true) }
        // Include all owners in the view. An owner that gossip has declared dead must be reported as unreachable, not
        // skipped.
        let others = Set([node.name] + node.links.peers.keys + (view?.ledgers.map(\.primary.name) ?? []))
        for name in others.subtracting(queried).sorted() {
            if let found = await queryNode(name, wait: .zero) { return .found(found) }
        }
        return await lookUpInRegistry(
            id, view, problems, isEvicted: isEvicted, needsCurrentRun: needsCurrentRun && !isEvicted)
    }

    /// Looks up a task in the registry after no reachable ledger had it.
    private func lookUpInRegistry(
        _ id: TaskID, _ view: View?, _ problems: [NodeName: String], isEvicted: Bool, needsCurrentRun: Bool = false
    ) async -> TaskLookup {
        var response = TaskLookup.unknown
        switch await components.registry.readResult(id) {
        case .success(let document?):
            response = .archived(document)
            guard needsCurrentRun, ArchivedTask(document)?.status != .completed else { return response }
        // The owner evicted the task and the registry has no document, so the result has expired.
        case .success(nil) where isEvicted: return .expired
        case .success(nil): break
        case .failure(let error):
            return .unavailable(
                "cannot look up the task in Redis, which stores finished tasks and is unavailable: \(error)")
        }
        // Only a node with a current view and a permit may report that a task does not exist.
        if let reason = await components.queue.notAuthoritativeReason { return .unavailable(reason) }
        if await components.queue.mayBeRecovered(id) {
            return .unavailable(
                "a forced recovery just removed the owner of task \(id), and another node may still restore it; try again"
            )
        }
        let unavailableLedgers = (view?.ledgers ?? []).filter { !isAvailable($0, view) }
        if !unavailableLedgers.isEmpty {
            let ledgers = unavailableLedgers.map { ledger in
                "tasks accepted by \(ledger.founder.name) are stored on \(ledger.replicas.map(\.name.rawValue).joined(separator: ", "))"
            }
            return .unavailable(
                "the task may be on a node that is down (\(ledgers.joined(separator: "; "))); it becomes available "
                    + "again when one of these nodes restarts with its data directory"
            )
        }
        return problems.isEmpty
            ? response : .unavailable(problems.sorted { $0.key < $1.key }.map(\.value).joined(separator: "; "))
    }

    /// Finds a task and runs `query` against its owner.
    ///
    /// Between the two steps, the task may move to another owner or be evicted to the registry. In that case, the
    /// lookup is repeated.
    ///
    /// - Parameter query: returns nil if the owner does not respond or no longer has the task.
    func queryOwner<Value>(
        of id: TaskID, _ query: (TaskSnapshot, NodeName) async -> Value?
    ) async throws(TaskLookupError) -> (Value, task: TaskSnapshot, owner: NodeName) {
        let startedAt = node.now
        while true {
            let snapshot = try await findTask(id, wait: .zero).get()
            let owner = snapshot.owner ?? node.name
            if let value = await query(snapshot, owner) { return (value, snapshot, owner) }
            guard node.now - startedAt < Limits.ownerRetryTimeout else {
                throw .unavailable(
                    "the task's owner, \(owner), is not responding or is moving the task to another node; try again")
            }
            await sleep(Limits.ownerRetryDelay)
        }
    }

    func isAvailable(_ ledger: LedgerAssignment, _ view: View?) -> Bool {
        view?.member(ledger.primary.name)?.replica == ledger.primary
    }

    /// Sends a request to all nodes, including this node.
    ///
    /// - Returns: the responses, and the nodes whose tasks they do not cover: nodes that did not respond, and the
    ///   primaries of unavailable ledgers.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func callAllNodes<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within limit: Duration, featureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        async let localResult = node.rpc.call(call, request, at: node.name, within: limit)
        var (responses, missing) = await node.rpc.callPeers(call, request, within: limit, featureLevel: featureLevel)
        responses[node.name] = node.valueOrLog(await localResult, at: .request, "the report omits \(node.name)")
        let view = node.view
        missing += (view?.ledgers ?? []).filter { !isAvailable($0, view) || responses[$0.primary.name] == nil }
            .map(\.primary.name)
        return (responses, Set(missing).sorted())
    }

    /// Sends a task query to all nodes, and repeats it if a ledger was missed because it changed owners during the
    /// query.
    ///
    /// - Returns: the same as `callAllNodes`. The missing nodes also include the owners of ledgers that are still
    ///   moving.
    func queryAllLedgers<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, within limit: Duration, featureLevel: UInt64
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let startedAt = node.now
        while true {
            let (responses, missing) = await callAllNodes(call, request, within: limit, featureLevel: featureLevel)
            let moved = await uncoveredOwners(in: responses)
            // Nodes that did not respond are reported as missing and do not cause a retry.
            if Set(missing).isSuperset(of: moved) || node.now - startedAt > Limits.ledgerMoveTimeout {
                return (responses, Set(missing + moved).sorted())
            }
            await sleep(Limits.ownerRetryDelay)
        }
    }

    /// Returns the owners of the ledgers that no response covers completely, which can happen even if all nodes
    /// responded.
    func uncoveredOwners<Reply: LedgerCoveringReply>(in responses: [NodeName: Reply]) async -> [NodeName] {
        // Without a view, this node does not know the owners.
        guard let view = node.view else { return [node.name] }
        let covered = responses.values.reduce(into: Set<LedgerID>()) { $0.formUnion($1.covered ?? []) }
        let owners = view.ledgers.filter { ledger in
            // Older versions do not report which ledgers they covered, so their responses count as complete.
            !covered.contains(ledger.id) && responses[ledger.primary.name].map { $0.covered != nil } ?? true
        }.map(\.primary.name)
        guard owners.isEmpty else { return owners }
        // Only a node with a current view and a permit may report that nothing is missing. Otherwise, a node unknown to
        // this one may own ledgers by now.
        return await components.queue.isAuthoritative ? [] : [node.name]
    }

    private typealias ListedTask = (record: TaskRecord, owner: NodeName, waiting: WaitReason?)

    /// Merges the nodes' task lists. A task that changed owners may be listed twice, in which case the more advanced
    /// record wins.
    private static func deduplicatedTasks(in responses: [NodeName: ListReply]) -> [ListedTask] {
        var tasksByID: [TaskID: ListedTask] = [:]
        for (name, reply) in responses.sorted(by: { $0.key < $1.key }) {
            for (index, record) in reply.tasks.enumerated() {
                if let known = tasksByID[record.id], progressRank(of: known.record) >= progressRank(of: record) {
                    continue
                }
                tasksByID[record.id] = (record, name, index < reply.reasons.count ? reply.reasons[index] : nil)
            }
        }
        return Array(tasksByID.values)
    }

    func tasks(matching query: TaskQuery) async -> TaskPage {
        // Request one extra task to detect whether there is another page.
        let request = await listRequest(query, limit: query.limit + 1).request
        let (responses, missing) = await queryAllLedgers(
            .list, request, within: .seconds(2), featureLevel: request.requiredFeatureLevel)
        // Drop tasks older than the newest point at which an owner stopped scanning, because that owner's older tasks
        // are unknown.
        let end = responses.values.compactMap(\.stoppedAt).max()
        let found = Self.deduplicatedTasks(in: responses)
            .filter { found in end.map { $0 <= found.record.id } ?? true }.sorted { $0.record.id > $1.record.id }
        let page = found.prefix(query.limit)
        let view = node.view
        var tasks = page.map { listed in
            var task = TaskSnapshot(
                listed.record, owner: listed.owner, in: view, at: node.now, timestamp: node.timestamp)
            task.waiting = listed.waiting
            return task
        }
        await markUnserved(&tasks)
        return TaskPage(
            tasks: tasks,
            next: found.count > query.limit ? page.last?.record.id : end,
            searchedUntil: found.count < query.limit ? end : nil, missing: missing)
    }

    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome {
        let task = try await findTask(id, wait: .zero).get()
        guard !task.status.isFinal else { return .finished(task) }
        let owner = task.owner ?? node.name
        guard case .success(let reply) = await node.rpc.call(.cancel, id, at: owner, within: .seconds(5)) else {
            throw .unavailable("the task's owner, \(owner), did not respond; the task may have been cancelled")
        }
        guard let record = reply.record else { throw .unavailable("the task is moving to another node; try again") }
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        switch reply.decision {
        case .cancelled: return .cancelled(snapshot)
        case .requested: return .requested(snapshot)
        case .finished: return .finished(snapshot)
        case .unknown: throw .unknown
        }
    }
}

/// Returns a value that never decreases over a task's lifetime, used to pick the newer of two records.
private func progressRank(of record: TaskRecord) -> (UInt32, Int, UInt32) {
    (record.run, record.status.isFinal ? 1 : 0, record.attempts)
}

extension ListRequest {
    /// The feature level that a node needs to understand all of the request's filters.
    var requiredFeatureLevel: UInt64 {
        if endedSince != nil || endedBefore != nil { return Limits.alertsFeatureLevel }
        let isNew =
            text != nil || !ids.isEmpty || waiting != nil || workflow != nil || group != nil || listsMessages != nil
        return isNew ? Limits.historyFeatureLevel : 0
    }

    init(_ query: TaskQuery, limit: Int) {
        var statuses: UInt8 = 0
        for status in query.statuses { statuses |= 1 << status.rawValue }
        self.init(
            statuses: statuses, queue: query.queue, taskType: query.taskType, age: query.age, error: query.error,
            before: query.before, limit: UInt32(clamping: limit), listsWorkflows: query.listsWorkflows,
            schedule: query.schedule)
        labels = query.labels
        since = query.since
        text = query.text
        readsPayloads = query.searchesPayloads
        ids = query.ids
        waiting = query.waiting
        workflow = query.workflow
        group = query.group
        endedSince = query.endedSince
        endedBefore = query.endedBefore
        listsMessages = query.listsMessages
        budget = query.scanLimit.map { UInt32(clamping: $0) }
    }
}

extension Limits {
    /// The longest time for which one request of a long poll waits at the owner.
    static let longPollSlice = Duration.seconds(1)
    /// The delay between two lookups of a task that was not found.
    static let lookupRetryDelay = Duration.milliseconds(50)
    /// How long a request keeps retrying while the task's owner is unreachable or changing.
    static let ownerRetryTimeout = Duration.seconds(2)
    static let ownerRetryDelay = Duration.milliseconds(20)
    /// How long a task list waits for ledgers that are changing owners.
    fileprivate static let ledgerMoveTimeout = Duration.milliseconds(500)
}
