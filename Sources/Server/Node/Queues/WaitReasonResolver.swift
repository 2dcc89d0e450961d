import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Determines why tasks are waiting. Each node reports a reason for the tasks that it owns, but cannot know on its own
/// whether any node or worker can run their task type. This type combines the statuses of all nodes to find that out.
struct WaitReasonResolver: Sendable {
    let node: NodeContext

    /// Returns the counts of waiting tasks from all nodes that responded. Tasks that no node or worker can run get the
    /// reason `unserved`.
    func waitingTasks(from statuses: NodeStatuses) -> [WaitingTasks] {
        let rows = statuses.responses.indexSorted { $0.key < $1.key }.flatMap { $0.value.waiting ?? [] }
        return rows.markingUnserved(unservedKinds(among: rows.presumedServed, from: statuses))
    }

    /// Returns the combinations of queue and task type that no node or worker serves. Other nodes are queried only if
    /// this node does not serve all of `kinds` itself.
    func unservedKinds(among kinds: Set<TaskKind>) async -> Set<TaskKind> {
        let servedQueues = node.configuration.servedQueues
        let others = kinds.filter {
            !node.attempts.hasHandler(forTaskType: $0.type) || !$0.runsOnNode(serving: servedQueues)
        }
        return others.isEmpty ? [] : unservedKinds(among: others, from: await node.fanOut.collectStatuses())
    }

    private func unservedKinds(among kinds: Set<TaskKind>, from statuses: NodeStatuses) -> Set<TaskKind> {
        guard !kinds.isEmpty, statuses.missing.isEmpty else { return [] }
        let endpointTypes = Set((statuses.view?.settings.types ?? []).filter { $0.endpoint != nil }.map(\.name))
        let nodes = nodeCapabilities(from: statuses).map { (types: $0.types.union(endpointTypes), queues: $0.queues) }
        let workers = statuses.externalWorkers.filter { $0.state == .alive }
        // The consumers of an SQS queue are anonymous, so their absence cannot be detected.
        return kinds.filter { kind in
            statuses.view?.settings.isSQSTaskType(kind.type) != true
                && !nodes.contains { $0.types.contains(kind.type) && kind.runsOnNode(serving: $0.queues) }
                && !workers.contains { $0.serves(kind) }
        }
    }

    /// Returns the number of each queue's ready tasks that some node can run in its own slots.
    func readyTaskCountsForNodes(from statuses: NodeStatuses) -> [String: Int] {
        let nodes = nodeCapabilities(from: statuses)
        var counts: [String: UInt64] = [:]
        for status in statuses.responses.values {
            for row in status.waiting ?? [] {
                guard let kind = row.kind,
                    nodes.contains(where: { $0.types.contains(kind.type) && kind.runsOnNode(serving: $0.queues) })
                else { continue }
                counts[kind.queue, default: 0] &+= row.count
            }
        }
        return counts.mapValues { Int(clamping: $0) }
    }

    private func nodeCapabilities(from statuses: NodeStatuses) -> [(types: Set<String>, queues: [String])] {
        statuses.responses.map { name, status in
            (
                Set(status.taskTypes),
                name == node.name ? node.configuration.servedQueues : node.capabilities.queues(of: status.node).names
            )
        }
    }

    /// Builds the request that lists the tasks matching `query`. Some wait reasons depend on whether any node or worker
    /// can run a task. If `query` filters by such a reason, the request also names the combinations of queue and task
    /// type that no node or worker serves.
    ///
    /// - Returns: The request, and the nodes whose served task types are unknown.
    func makeListRequest(for query: TaskQuery, limit: Int) async -> (request: ListRequest, uncertainNodes: [NodeName]) {
        var request = ListRequest(query, limit: limit)
        guard let reason = query.waiting, reason.mayBeUnserved || reason == .unserved else { return (request, []) }
        let statuses = await node.fanOut.collectStatuses()
        let kinds = Set(waitingTasks(from: statuses).filter { $0.reason == .unserved }.compactMap(\.kind))
        request.unserved = Set(kinds.indexSorted().prefix(Limits.unservedKinds))
        return (request, statuses.missing.indexSorted())
    }

    /// Replaces the owner's wait reason with `unserved` for tasks that no node or worker serves.
    func markUnservedTasks(in tasks: inout [TaskSnapshot]) async {
        let unserved = await unservedKinds(among: Set(tasks.filter { $0.waiting?.mayBeUnserved == true }.map(\.kind)))
        for index in tasks.indices where tasks[index].waiting?.mayBeUnserved == true {
            if unserved.contains(tasks[index].kind) { tasks[index].waiting = .unserved }
        }
    }

    /// Converts the wait cause that an owner reports into the wait reason that clients see.
    func waitReason(for cause: WaitCause, of task: TaskSnapshot) async -> WaitReason? {
        var tasks = [task]
        let queue = node.settings?.queueSettings(named: task.spec.queue)
        tasks[0].waiting =
            switch cause {
            case .ended, .running, .granted: nil
            case .notDue: .delayed
            case .retryBackoff: .retrying
            case .dependencies, .order: .others
            case .fence, .ownerPaused: .moving
            case .queuePaused: .paused
            case .queueLimited, .keyLimited, .typeLimited: .limit
            case .breakerOpen: .breaker
            case .awaitingIsolation, .behind, .next: queue?.rate != nil || queue?.concurrency != nil ? .limit : .free
            }
        await markUnservedTasks(in: &tasks)
        return tasks[0].waiting
    }
}

extension [WaitingTasks] {
    /// The combinations of queue and task type whose tasks are reported as waiting only for a free slot. That reason is
    /// an assumption, because the reporting nodes do not know whether any node or worker can run those tasks.
    var presumedServed: Set<TaskKind> { Set(filter(\.reason.mayBeUnserved).compactMap(\.kind)) }

    func markingUnserved(_ unserved: Set<TaskKind>) -> [WaitingTasks] {
        map { row in
            var row = row
            if row.reason.mayBeUnserved, let kind = row.kind, unserved.contains(kind) { row.reason = .unserved }
            return row
        }
    }

    var countsByReason: [WaitReason: UInt64] { reduce(into: [:]) { $0[$1.reason, default: 0] &+= $1.count } }
}

extension TaskSnapshot {
    fileprivate var kind: TaskKind { TaskKind(queue: spec.queue, type: spec.type) }
}
