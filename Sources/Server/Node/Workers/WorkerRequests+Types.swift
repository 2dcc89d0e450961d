import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Which types of tasks workers serve.
extension WorkerRequests {
    /// In the node's folder.
    static let file = "task-types"

    /// A worker serves them.
    ///
    /// - Parameter renewing: false: those that were served before keep their time.
    /// - Returns: those that the cluster has room for.
    func serves(_ names: [String], renewing: Bool = true) -> [String] {
        let (news, refused) = types.serve(names, at: node.timestamp, renewingAfter: renewing ? typeUpkeep : nil)
        note(news)
        // Its worker says them again with each request.
        if !refused.isEmpty, refused != refusedTypes {
            refusedTypes = refused
            node.logger.warning(
                "the maximum number of task types has been reached; rejecting new task types from workers",
                metadata: [
                    "first": "\(refused[0])", "count": "\(refused.count)", "limit": "\(Limits.workerTypes)",
                    "advice": "delete unused task types (DELETE /api/task-types/NAME)",
                ])
        }
        return refused.isEmpty ? names : names.filter { !refused.contains($0) }
    }

    /// - Returns: false: there is no room for all of them.
    func declare(_ names: [String]) -> Bool {
        let (news, refused) = types.declare(names, at: node.timestamp)
        note(news)
        return refused.isEmpty
    }

    /// - Returns: false: no worker has served it.
    func forget(_ type: String) -> Bool {
        guard let news = types.forget(type, at: node.timestamp) else { return false }
        note([news])
        return true
    }

    /// Others may not have heard of these.
    var newTypes: [String] {
        types.all.filter { !$0.isForgotten && node.timestamp - $0.at < Limits.newTypeAge }.map(\.name)
    }

    var knownTypes: [WorkerTypes.Entry] { types.all.filter { !$0.isForgotten } }

    func heard(of others: [WorkerTypes.Entry]) { note(types.merge(others)) }

    /// Writes down what is new, and tells the others. Those who knew it say nothing more.
    private func note(_ news: [WorkerTypes.Entry]) {
        guard !news.isEmpty else { return }
        node.taskTypesOfWorkers = types.served
        node.volume.replace(Self.file, with: types.fileBytes) { [node] result in
            guard case .failure(let error) = result else { return }
            node.logger.warning(
                "cannot save the list of task types", metadata: ["error": "\(error)"])
        }
        for id in node.peers.values.sorted() { node.tell(.types, news, to: id) }
    }

    func tellTypes(to peer: NodeID) {
        if !types.all.isEmpty { node.tell(.types, types.all, to: peer) }
    }

    // MARK: Upkeep

    /// How often old names are looked for, and how often it is news that a type is served.
    private var typeUpkeep: Duration { min(.seconds(3600), node.configuration.typeMemory / 30) }

    func lookAfter() {
        guard !isStopped else { return }
        node.forgetDeparted()
        forgetIdleTypes()
        upkeep = node.scheduler.schedule(after: typeUpkeep) { [self] in onLoop { $0.lookAfter() } }
    }

    /// Types that no worker has served for long go, unless tasks of them are open anywhere. One that is wanted again comes back
    /// with its worker.
    private func forgetIdleTypes() {
        let idle = types.idle(for: node.configuration.typeMemory, at: node.timestamp)
        guard !idle.isEmpty, !isLookingForUse else { return }
        isLookingForUse = true
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            var unused: [String] = []
            for type in idle {
                if await !service.isInUse(type) { unused.append(type) }
            }
            let found = unused
            node.scheduler.execute { self.onLoop { $0.forget(found) } }
        }
    }

    private func forget(_ unused: [String]) {
        isLookingForUse = false
        // A worker may have come meanwhile.
        let idle = Set(types.idle(for: node.configuration.typeMemory, at: node.timestamp))
        for type in unused where idle.contains(type) && forget(type) {
            node.logger.info(
                "removed a task type that no worker has served recently", metadata: ["type": "\(type)"])
        }
    }

    var figureOfTypes: TableFigure {
        TableFigure(
            "task_types", entries: types.served.count, limit: Limits.workerTypes, dropped: types.refused,
            cure: "delete unused task types (DELETE /api/task-types/NAME)")
    }
}

extension NodeService {
    /// Whether a task of the type is open, it has an endpoint, or a schedule or a subscription makes such tasks; also if that cannot
    /// be found out now.
    fileprivate func isInUse(_ type: String) async -> Bool {
        let settings = settings
        if settings?.type(type).endpoint != nil { return true }
        let templates = (settings?.schedules.map(\.task) ?? []) + (settings?.subscriptions.map(\.task) ?? [])
        for template in templates {
            // Dropped: what cannot be read is kept.
            guard let spec = try? TaskSpec(encoded: template) else { return true }
            if spec.type == type { return true }
        }
        let open = Set(TaskStatus.allCases.filter { !$0.isFinal })
        let page = await tasks(TaskQuery(statuses: open, taskType: type, limit: 1))
        return !page.tasks.isEmpty || !page.missing.isEmpty
    }
}
