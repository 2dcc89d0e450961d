import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Why tasks wait, in the whole cluster. Owners count; only all nodes together know whether anybody serves a type.
extension NodeService {
    /// Of the nodes that answer.
    func waiting(_ all: Everybody) -> [WaitingTasks] {
        let rows = all.answers.sorted { $0.key < $1.key }.flatMap { $0.value.waiting ?? [] }
        return rows.marking(unserved(among: rows.presumedServed, all))
    }

    /// Asks the others only about what this node does not run itself.
    func unserved(among kinds: Set<TaskKind>) async -> Set<TaskKind> {
        let takenQueues = node.configuration.takenQueues
        let others = kinds.filter { !actors.slots.serves($0.type) || !takenQueues.takes($0.queue) }
        return others.isEmpty ? [] : unserved(among: others, await everybody())
    }

    private func unserved(among kinds: Set<TaskKind>, _ all: Everybody) -> Set<TaskKind> {
        guard !kinds.isEmpty, all.unsure.isEmpty else { return [] }
        let posted = Set((all.view?.settings.types ?? []).filter { $0.endpoint != nil }.map(\.name))
        let nodes = all.answers.map { name, status in
            (
                types: posted.union(status.taskTypes),
                queues: name == node.name ? node.configuration.takenQueues : node.queues(of: status.node)
            )
        }
        let workers = workforce(all).workers.filter { $0.state == .alive }
        return kinds.filter { kind in
            !nodes.contains { $0.types.contains(kind.type) && $0.queues.takes(kind.queue) }
                && !workers.contains { $0.serves(kind) }
        }
    }

    /// The request for a query. For a reason that depends on who serves a type, owners are told what nobody does.
    ///
    /// - Returns: also the nodes of which that is not known.
    func listRequest(_ query: TaskQuery, limit: Int) async -> (request: ListRequest, unsure: [NodeName]) {
        var request = ListRequest(query, limit: limit)
        guard let reason = query.waiting, reason.presumesServer || reason == .unserved else { return (request, []) }
        let all = await everybody()
        let kinds = Set(waiting(all).filter { $0.reason == .unserved }.compactMap(\.kind))
        request.unserved = Set(kinds.sorted().prefix(Limits.unservedKinds))
        return (request, all.unsure)
    }

    /// Gives tasks that nobody serves that reason, instead of their owner's.
    func markUnserved(_ tasks: inout [TaskSnapshot]) async {
        let unserved = await unserved(among: Set(tasks.filter { $0.waiting?.presumesServer == true }.map(\.kind)))
        for place in tasks.indices where tasks[place].waiting?.presumesServer == true {
            if unserved.contains(tasks[place].kind) { tasks[place].waiting = .unserved }
        }
    }

    /// The word for what an owner says of one task.
    func waitReason(_ cause: WaitCause, of task: TaskSnapshot) async -> WaitReason? {
        var tasks = [task]
        let queue = settings?.queue(task.spec.queue)
        tasks[0].waiting =
            switch cause {
            case .ended, .runs, .granted: nil
            case .notDue: .delayed
            case .retryRest: .retrying
            case .dependencies, .order: .others
            case .fence, .ownerPaused: .moving
            case .queuePaused: .paused
            case .queueLimited, .typeLimited: .limit
            case .breakerOpen: .breaker
            case .solitude, .behind, .next: queue?.rate != nil || queue?.concurrency != nil ? .limit : .free
            }
        await markUnserved(&tasks)
        return tasks[0].waiting
    }

    /// All tasks that the cluster ever had; nil: an owner is of an earlier version.
    func sums(_ all: Everybody) -> TaskSums? {
        guard let view = all.view, all.answers.values.allSatisfy({ $0.waiting != nil }) else { return nil }
        var sums = TaskSums(counts: view.retired.counts, reasons: waiting(all).byReason)
        for ledger in view.ledgers {
            let counts = all.answers[ledger.primary.name]?.ledgers.first { $0.id == ledger.id }?.counts
            if let counts { sums.counts.add(counts) } else { sums.isWhole = false }
        }
        return sums
    }
}

extension NodeService.Everybody {
    /// Nodes at which any worker may ask, for all that is known: they are silent, or of an earlier version.
    fileprivate var unsure: [NodeName] { Set(missing + answers.filter { $0.value.waiting == nil }.keys).sorted() }
}

extension [WaitingTasks] {
    /// What waits for a slot as far as its owner knows.
    var presumedServed: Set<TaskKind> { Set(filter(\.reason.presumesServer).compactMap(\.kind)) }

    func marking(_ unserved: Set<TaskKind>) -> [WaitingTasks] {
        map { row in
            var row = row
            if row.reason.presumesServer, let kind = row.kind, unserved.contains(kind) { row.reason = .unserved }
            return row
        }
    }

    var byReason: [WaitReason: UInt64] { reduce(into: [:]) { $0[$1.reason, default: 0] &+= $1.count } }
}

extension [String] {
    /// Of the queues that somebody takes; none: all.
    fileprivate func takes(_ queue: String) -> Bool { isEmpty || contains(queue) }
}

extension TaskSnapshot {
    fileprivate var kind: TaskKind { TaskKind(queue: spec.queue, type: spec.type) }
}
