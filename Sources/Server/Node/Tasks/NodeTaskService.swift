import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Looks up, lists, diagnoses and changes tasks anywhere in the cluster. A request about one task goes to the task's
/// owner (`TaskFinder`), and a request about many tasks goes to all nodes (`ClusterFanOut`).
struct NodeTaskService: TaskService {
    let node: NodeContext

    func task(_ id: TaskID, wait: Duration?, hasCapacityForBytes: @Sendable (Int) async -> Bool) async -> TaskLookup {
        await node.largeResults.attachingLargeResult(
            to: pollUntilFinished(id, waitingAtMost: wait), reserveResponseBytes: hasCapacityForBytes)
    }

    private func pollUntilFinished(_ id: TaskID, waitingAtMost: Duration?) async -> TaskLookup {
        let deadline = node.now + (waitingAtMost ?? .zero)
        while true {
            let startedAt = node.now
            let remainder = max(deadline - startedAt, .zero)
            // Wait in short intervals, so that a request ends soon after the client disconnects or the server stops.
            let response = await node.taskFinder.findTask(id, wait: min(remainder, Limits.longPollSlice))
            if node.now >= deadline || Task.isCancelled { return response }
            switch response {
            case .found(let snapshot) where snapshot.status.isFinal: return response
            case .archived, .expired: return response
            // Keep waiting for an unknown task only if its ID was created within a minute of now. Such a recent task
            // may be unknown merely because it is moving to another owner.
            case .unknown where abs(id.createdAt.milliseconds - node.timestamp.milliseconds) > 60_000: return response
            case .found, .unknown, .unavailable: break
            }
            let pause = Limits.lookupRetryDelay - (node.now - startedAt)
            // A cancellation during this sleep is detected in the next iteration.
            if pause > .zero { await node.scheduler.sleep(for: min(pause, remainder)) }
        }
    }

    /// Returns the full result of a task for a handler that has waited for it. Returns nil if the result has expired or
    /// is unavailable.
    func result(of id: TaskID) async -> [UInt8]? {
        switch await task(id, wait: nil) {
        case .found(let task): task.result
        case .archived(let document): ArchivedTask(document: document)?.result
        case .unknown, .expired, .unavailable: nil
        }
    }

    private typealias ListedTask = (record: TaskRecord, owner: NodeName, waiting: WaitReason?)

    /// Merges the nodes' task lists. A task that changed owners may be listed twice, in which case the more advanced
    /// record wins.
    private static func deduplicatedTasks(in responses: [NodeName: ListReply]) -> [ListedTask] {
        var tasksByID: [TaskID: ListedTask] = [:]
        for (name, reply) in responses.indexSorted(by: { $0.key < $1.key }) {
            for (index, record) in reply.tasks.enumerated() {
                if let known = tasksByID[record.id], lifecycleRank(of: known.record) >= lifecycleRank(of: record) {
                    continue
                }
                tasksByID[record.id] = (record, name, index < reply.reasons.count ? reply.reasons[index] : nil)
            }
        }
        return Array(tasksByID.values)
    }

    func tasks(matching query: TaskQuery) async -> TaskPage {
        // Request one extra task to detect whether there is another page.
        let request = await node.waitReasons.makeListRequest(for: query, limit: query.limit + 1).request
        let (responses, missing) = await node.fanOut.queryAllLedgers(
            .list, request, within: .seconds(2), requiredFeatureLevel: request.requiredFeatureLevel)
        // An owner may have stopped scanning early, so its older tasks are missing from the responses. To avoid gaps in
        // the page, drop all tasks that are older than the newest of these stopping points.
        let end = responses.values.compactMap(\.stoppedAt).max()
        let found = Self.deduplicatedTasks(in: responses)
            .filter { found in end.map { $0 <= found.record.id } ?? true }.indexSorted { $0.record.id > $1.record.id }
        let page = found.prefix(query.limit)
        let view = node.view
        var tasks = page.map { listed in
            var task = TaskSnapshot(
                listed.record, owner: listed.owner, in: view, at: node.now, timestamp: node.timestamp)
            task.waiting = listed.waiting
            return task
        }
        await node.waitReasons.markUnservedTasks(in: &tasks)
        return TaskPage(
            tasks: tasks,
            next: found.count > query.limit ? page.last?.record.id : end,
            searchedUntil: found.count < query.limit ? end : nil, missing: missing)
    }
}

/// Returns a rank that never decreases over a task's lifetime. Of two records of the same task, the one with the higher
/// rank is newer.
private func lifecycleRank(of record: TaskRecord) -> (UInt32, Int, UInt32) {
    (record.run, record.status.isFinal ? 1 : 0, record.attempts)
}

extension Limits {
    /// The maximum duration of one lookup request at a task's owner. A longer wait is split into several requests.
    static let longPollSlice = Duration.seconds(1)
    /// The delay between two lookups of a task that was not found.
    static let lookupRetryDelay = Duration.milliseconds(50)
    /// How long a request keeps retrying while the task's owner is unreachable or changing.
    static let ownerRetryTimeout = Duration.seconds(2)
    static let ownerRetryDelay = Duration.milliseconds(20)
}
