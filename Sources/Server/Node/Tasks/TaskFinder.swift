import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// Finds a task and its owner anywhere in the cluster.
///
/// The search starts at the primary of the ledger that the task's ID refers to, continues on all other nodes, and ends
/// in the registry. A task is reported as unknown only if every node that could have it has responded.
struct TaskFinder: Sendable {
    let node: NodeContext

    /// Looks up a task in the ledgers and the registry, without fetching a large result.
    ///
    /// - Parameter needsCurrentRun: whether the lookup must not return a failure from before a manual retry. Such a
    ///   failure stays in the registry after the retry. If true, an unsuccessful outcome from the registry is returned
    ///   only after every node that could own the retried task has responded.
    func findTask(_ id: TaskID, wait: Duration, needsCurrentRun: Bool = false) async -> TaskLookup {
        var deadline: Instant?
        while true {
            var isViewChanging = false
            let lookup = await searchOnce(
                for: id, wait: deadline == nil ? wait : .zero, needsCurrentRun: needsCurrentRun,
                isViewChanging: &isViewChanging)
            guard isViewChanging, case .unavailable = lookup, node.now < deadline ?? .distantFuture, !Task.isCancelled
            else { return lookup }
            deadline = deadline ?? node.now + Limits.ownerRetryTimeout
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    /// Repeats a request for as long as it finds its task between two owners, up to `Limits.ownerRetryTimeout`.
    func retryWhileMoving<Value>(_ request: () async throws(TaskLookupError) -> Value) async throws(TaskLookupError)
        -> Value
    {
        let deadline = node.now + Limits.ownerRetryTimeout
        while true {
            do throws(TaskLookupError) {
                return try await request()
            } catch {
                guard error == .movingTask || error == .movingWorkflow, node.now < deadline, !Task.isCancelled else {
                    throw error
                }
            }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    /// - Parameter isViewChanging: Set if the search was inconclusive only because nodes are between two views.
    private func searchOnce(for id: TaskID, wait: Duration, needsCurrentRun: Bool, isViewChanging: inout Bool) async
        -> TaskLookup
    {
        let view = node.view
        var changingCount = 0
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
                guard number != view?.number else { break }
                problems[name] = "\(name) is applying a membership change"
                changingCount += 1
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
        if isEvicted { return await lookUpInRegistry(id, view: view, lookupProblems: problems, isEvicted: true) }
        // Query every owner that the cluster view lists, not only the connected peers. An owner that gossip has
        // declared dead may still have the task, so it must be reported as unreachable instead of being skipped.
        // An impaired member that owns nothing is skipped, because it cannot install views.
        let peers = node.links.peers.keys.filter { view?.member($0)?.isImpaired != true }
        let others = Set([node.name] + peers + (view?.ledgers.map(\.primary.name) ?? []))
        for name in others.subtracting(queried).indexSorted() {
            if let found = await queryNode(name, wait: .zero) { return .found(found) }
        }
        if changingCount > 0, changingCount == problems.count {
            isViewChanging = await node.queue.isAuthoritative
        }
        return await lookUpInRegistry(
            id, view: view, lookupProblems: problems, isEvicted: isEvicted,
            needsCurrentRun: needsCurrentRun && !isEvicted)
    }

    /// Looks up a task in the registry after no reachable ledger had it.
    private func lookUpInRegistry(
        _ id: TaskID, view: View?, lookupProblems problems: [NodeName: String], isEvicted: Bool,
        needsCurrentRun: Bool = false
    ) async -> TaskLookup {
        var response = TaskLookup.unknown
        switch await node.registryActor.readTaskDocument(id) {
        case .success(let document?):
            response = .archived(document)
            guard needsCurrentRun, ArchivedTask(document: document)?.status != .completed else { return response }
        // The owner evicted the task and the registry has no document, so the result has expired.
        case .success(nil) where isEvicted: return .expired
        case .success(nil): break
        case .failure(let error):
            return .unavailable(
                "cannot look up the task in Redis, which stores finished tasks and is unavailable: \(error)")
        }
        // Report that the task does not exist only if this node is known to be up to date. That requires a current
        // cluster view and a valid permit from a quorum of voters.
        if let reason = await node.queue.notAuthoritativeReason { return .unavailable(reason) }
        if await node.queue.isTaskInRecentlyLostLedger(id) {
            return .unavailable(
                "a forced recovery just removed the owner of task \(id), and another node may still restore it; try again"
            )
        }
        let unavailableLedgers = (view?.ledgers ?? []).filter { !$0.isAvailable(in: view) }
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
            ? response : .unavailable(problems.indexSorted { $0.key < $1.key }.map(\.value).joined(separator: "; "))
    }

    /// Finds a task, runs `query` against the task's owner, and returns the query's value with the task and the owner.
    ///
    /// The task may move to another owner or be evicted to the registry before the query arrives. In that case, the
    /// lookup is repeated.
    ///
    /// - Parameter query: returns nil if the owner does not respond or no longer has the task.
    func queryOwner<Value>(
        of id: TaskID, _ query: (TaskSnapshot, NodeName) async -> Value?
    ) async throws(TaskLookupError) -> (Value, task: TaskSnapshot, owner: NodeName) {
        let startedAt = node.now
        while true {
            let snapshot = try await findTask(id, wait: .zero).requireSnapshot()
            let owner = snapshot.owner ?? node.name
            if let value = await query(snapshot, owner) { return (value, snapshot, owner) }
            guard node.now - startedAt < Limits.ownerRetryTimeout else {
                throw .unavailable(
                    "the task's owner, \(owner), is not responding or is moving the task to another node; try again")
            }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    func inspectTask(_ id: TaskID, at owner: NodeName, within timeout: Duration = .seconds(2)) async -> TaskInspection?
    {
        node.valueOrLogError(
            await node.rpc.call(.inspect, id, at: owner, within: timeout), at: .request,
            effect: TaskExplainer.incompleteExplanation) ?? nil
    }

    /// Inspects a task at the owner that its ID names, and then at all others. Unlike `queryOwner`, it never retries.
    func inspectTask(_ id: TaskID) async -> (inspection: TaskInspection, owner: NodeName)? {
        let ledgers = node.view?.ledgers ?? []
        let named = Set(ledgers.filter { TaskID.tag(of: $0.id) == id.ledgerTag }.map(\.primary.name))
        let others = Set(ledgers.map(\.primary.name)).subtracting(named)
        for owners in [named.indexSorted(), others.indexSorted()] {
            let replies = await concurrentMap(owners) { [self] owner in
                await inspectTask(id, at: owner, within: Limits.inspectionRoundTimeout)
            }
            for case (let inspection?, let owner) in zip(replies, owners) { return (inspection, owner) }
        }
        return nil
    }
}

extension Limits {
    /// Two rounds of inspections must fit in the timeout of a request for stalled keys.
    fileprivate static let inspectionRoundTimeout = Duration.milliseconds(750)
}

extension TaskLookupError {
    static let movingTask = unavailable("the task is moving to another node; try again")
    static let movingWorkflow = unavailable("the workflow is moving to another node; try again")
}
