import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// How far workflows are, by what their owners say and by who serves their tasks.
extension NodeService {
    func standings(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowStanding] {
        let owned = Dictionary(grouping: workflows) { $0.owner ?? node.name }
        var standings = await together(owned.keys.sorted()) { [self] owner in
            await ask(owner, about: (owned[owner] ?? []).map(\.id))
        }.flatMap(\.self)
        let kinds = standings.flatMap(\.holds).filter { $0.reason == .free }.map(\.kind)
        let unserved = await unserved(among: Set(kinds))
        for index in standings.indices {
            standings[index].holds =
                standings[index].holds.map { hold in
                    guard hold.reason == .free, unserved.contains(hold.kind) else { return hold }
                    return WorkflowHold(
                        .unserved, task: hold.task, name: hold.name, taskType: hold.taskType, queue: hold.queue,
                        text: "no worker for type \(hold.taskType) in queue \(hold.queue)")
                }.worstFirst
        }
        return Dictionary(standings.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
    }

    /// An owner that fails to answer once is not waited for again.
    private func ask(_ owner: NodeName, about ids: [TaskID]) async -> [WorkflowStanding] {
        guard await node.canAsk(owner) else { return [] }
        var standings: [WorkflowStanding] = []
        for start in stride(from: 0, to: ids.count, by: Limits.standings) {
            let part = Array(ids[start...].prefix(Limits.standings))
            let answer = await node.call(.standings, part, at: owner, within: .seconds(2))
            guard
                let told = node.value(
                    of: answer, at: .question, "the workflow list omits the step details of some workflows")
            else {
                break
            }
            standings += told
        }
        return standings
    }
}

extension WorkflowHold {
    fileprivate var kind: TaskKind { TaskKind(queue: queue, type: taskType) }
}
