import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Groups errors and dead letters, changes dead letters in bulk, and counts the outcomes of retries. Each owner handles
/// its own tasks, and this node merges the responses.
struct NodeDeadLetterService: DeadLetterService {
    let node: NodeContext

    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeDocument {
        if !change.isPurge, (node.settings?.featureLevel ?? 0) < Limits.waitsFeatureLevel {
            var workflows = TaskQuery()
            (workflows.listsWorkflows, workflows.limit) = (true, 1)
            // Retrying the steps of a workflow needs a higher cluster feature level, so try to raise the level if any
            // workflow exists. If that fails, workflow steps are not retried, and the response counts them as
            // `left`.
            if await !node.taskService.tasks(matching: workflows).tasks.isEmpty {
                _ = await node.settingsService.enableWorkflowRetriesReturningProblem()
            }
        }
        let query = TaskQuery(
            statuses: [.failed], queue: change.queue, taskType: change.taskType, age: change.age, error: change.error)
        var request = DeadLetterChangeRequest(isPurge: change.isPurge, filter: ListRequest(query, limit: 0))
        request.filter.group = change.group
        (request.filter.endedSince, request.filter.endedBefore) = (change.endedSince, change.endedBefore)
        // The time in microseconds serves as the retry's ID, since two retries are unlikely to start in the same
        // microsecond.
        if !change.isPurge { request.filter.retry = UInt64(clamping: node.scheduler.microsecondsSince1970) }
        let (responses, missing) = await node.fanOut.broadcastChange(
            .changeDeadLetters, request, requiredFeatureLevel: request.filter.requiredFeatureLevel,
            isCommitted: \.isCommitted)
        var document = DeadLetterChangeDocument(
            isPurge: change.isPurge, count: responses.reduce(0) { $0 + Int(clamping: $1.changed) },
            left: responses.reduce(0) { $0 + Int(clamping: $1.remaining) },
            rejected: responses.reduce(0) { $0 + Int(clamping: $1.rejected) }, missing: missing)
        document.id = request.filter.retry.map {
            RetryID(number: $0, count: UInt32(clamping: document.count)).description
        }
        return document
    }

    func deadLetterGroups(matching query: TaskQuery) async -> ClusterResult<DeadLetterGroups> {
        let request = ListRequest(query, limit: 0)
        let (responses, missing) = await node.fanOut.queryAllLedgers(
            .deadLetterGroups, request, within: Limits.deadLetterGroupingTime + .seconds(1),
            requiredFeatureLevel: request.requiredFeatureLevel)
        return ClusterResult(responses.values.reduce(into: DeadLetterGroups()) { $0.add($1.groups) }, missing: missing)
    }

    func errorGroups(matching query: TaskQuery) async -> ClusterResult<ErrorGroups> {
        let (responses, missing) = await node.fanOut.queryAllLedgers(
            .errors, ListRequest(query, limit: 0), within: Limits.errorGroupingTime + .milliseconds(500),
            requiredFeatureLevel: Limits.historyFeatureLevel
        )
        let groups = responses.indexSorted { $0.key < $1.key }.reduce(into: ErrorGroups()) { $0.add($1.value.groups) }
        return ClusterResult(groups, missing: missing)
    }

    func trackRetry(of ids: [TaskID]) async -> RetryID? {
        let ids = Set(ids).indexSorted()
        guard !ids.isEmpty else { return nil }
        let number = UInt64(clamping: node.scheduler.microsecondsSince1970)
        for start in stride(from: 0, to: ids.count, by: Limits.listedIDs) {
            var request = ListRequest(TaskQuery(), limit: 0)
            (request.ids, request.retry) = (Array(ids[start...].prefix(Limits.listedIDs)), number)
            // Register the task IDs for tracking on all nodes. The responses are ignored: if a node misses this
            // request, the retry's progress report later counts its tasks as unknown.
            _ = await node.fanOut.callAllNodes(
                .list, request, within: .seconds(2), requiredFeatureLevel: request.requiredFeatureLevel)
        }
        return RetryID(number: number, count: UInt32(clamping: ids.count))
    }

    func outcome(of retry: RetryID) async -> ClusterResult<TaskCounts> {
        let (responses, missing) = await node.fanOut.callAllNodes(
            .retryCounts, retry.number, within: Limits.statusTimeout, requiredFeatureLevel: Limits.historyFeatureLevel)
        return ClusterResult(responses.values.reduce(into: TaskCounts()) { $0.add($1) }, missing: missing)
    }
}
