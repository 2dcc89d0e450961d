import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reports the progress of workflows, combining their owners' reports with the cluster-wide knowledge of which task
/// types are served.
extension NodeService {
    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress] {
        let owned = Dictionary(grouping: workflows) { $0.owner ?? node.name }
        var progress = await concurrentMap(owned.keys.sorted()) { [self] owner in
            await fetchWorkflowProgress(from: owner, for: (owned[owner] ?? []).map(\.id))
        }.flatMap(\.self)
        let kinds = progress.flatMap(\.blockers).filter { $0.reason == .free }.map(\.kind)
        let unserved = await unservedKinds(among: Set(kinds))
        for index in progress.indices {
            progress[index].blockers =
                progress[index].blockers.map { blocker in
                    guard blocker.reason == .free, unserved.contains(blocker.kind) else { return blocker }
                    return WorkflowBlocker(
                        .unserved, task: blocker.task, name: blocker.name, taskType: blocker.taskType,
                        queue: blocker.queue,
                        text: "no worker for type \(blocker.taskType) in queue \(blocker.queue)")
                }.worstFirst
        }
        return Dictionary(progress.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
    }

    /// Fetches the progress of workflows from one owner in batches, and stops at the first batch that fails.
    private func fetchWorkflowProgress(from owner: NodeName, for ids: [TaskID]) async -> [WorkflowProgress] {
        guard await node.rpc.peerSupports(owner) else { return [] }
        var progress: [WorkflowProgress] = []
        for start in stride(from: 0, to: ids.count, by: Limits.workflowsPerProgressRequest) {
            let part = Array(ids[start...].prefix(Limits.workflowsPerProgressRequest))
            let response = await node.rpc.call(.workflowProgress, part, at: owner, within: .seconds(2))
            guard
                let reported = node.valueOrLog(
                    response, at: .request, "the workflow list omits the step details of some workflows")
            else {
                break
            }
            progress += reported
        }
        return progress
    }
}

extension WorkflowBlocker {
    fileprivate var kind: TaskKind { TaskKind(queue: queue, type: taskType) }
}
