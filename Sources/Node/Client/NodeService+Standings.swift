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
        let own = actors.slots.taskTypes
        // All nodes are asked for that, and most lists do without.
        let isInDoubt = standings.contains { $0.holds.contains { $0.reason == .free && !own.contains($0.taskType) } }
        let known = isInDoubt ? await workforce() : nil
        for index in standings.indices {
            standings[index].holds =
                standings[index].holds.map { hold in
                    guard hold.reason == .free, !isServed(hold, by: known) else { return hold }
                    return WorkflowHold(
                        .unserved, task: hold.task, name: hold.name, taskType: hold.taskType, queue: hold.queue,
                        text: "nobody serves its type \(hold.taskType) in the queue \(hold.queue)")
                }.worstFirst
        }
        return Dictionary(standings.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
    }

    /// An owner that fails to answer once is not waited for again.
    private func ask(_ owner: NodeName, about ids: [TaskID]) async -> [WorkflowStanding] {
        var standings: [WorkflowStanding] = []
        for start in stride(from: 0, to: ids.count, by: Limits.standings) {
            let part = Array(ids[start...].prefix(Limits.standings))
            let answer = await node.call(.standings, part, at: owner, within: .seconds(2))
            guard let told = node.value(of: answer, at: .question, "workflows are listed without their steps") else {
                break
            }
            standings += told
        }
        return standings
    }

    /// - Parameter known: nil: this node has a handler for the type.
    private func isServed(_ hold: WorkflowHold, by known: Workforce?) -> Bool {
        let (type, queue) = (hold.taskType, hold.queue)
        let hasHandler = known?.nodes.contains { $0.taskTypes.contains(type) } ?? true
        if hasHandler { return node.queuesOfNodes?.contains(queue) != false }
        if settings?.type(type).endpoint != nil { return true }
        // Of a worker with more types or queues only some are known.
        func mayHave(_ name: String, _ names: [String]) -> Bool {
            names.contains(name) || names.count == Limits.toldTypes
        }
        return (known?.workers ?? []).contains {
            $0.state == .alive && mayHave(type, $0.taskTypes) && ($0.queues.isEmpty || mayHave(queue, $0.queues))
        }
    }
}
