import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Which types of tasks workers serve.
extension WorkerRequests {
    /// In the node's folder.
    static let typesFileName = "task-types"

    /// A worker serves them.
    ///
    /// - Parameter renewing: false: those that were served before keep their time.
    /// - Returns: those that the cluster has room for.
    func registerServedTypes(_ names: [String], renewing: Bool = true) -> [String] {
        let (updates, rejected) = types.markServed(
            names, at: node.timestamp, renewingAfter: renewing ? typeMaintenanceInterval : nil)
        persistAndBroadcast(updates)
        // Its worker says them again with each request.
        if !rejected.isEmpty, rejected != rejectedTypes {
            rejectedTypes = rejected
            node.logger.warning(
                "the maximum number of task types has been reached; rejecting new task types from workers",
                metadata: [
                    "first": "\(rejected[0])", "count": "\(rejected.count)", "limit": "\(Limits.workerTypes)",
                    "advice": "delete unused task types (DELETE /api/task-types/NAME)",
                ])
        }
        return rejected.isEmpty ? names : names.filter { !rejected.contains($0) }
    }

    /// - Returns: false: there is no room for all of them.
    func declareTypes(_ names: [String]) -> Bool {
        let (updates, rejected) = types.declare(names, at: node.timestamp)
        persistAndBroadcast(updates)
        return rejected.isEmpty
    }

    /// - Returns: false: no worker has served it.
    func deleteType(_ type: String) -> Bool {
        guard let updates = types.delete(type, at: node.timestamp) else { return false }
        persistAndBroadcast([updates])
        return true
    }

    /// Others may not have heard of these.
    var newTypes: [String] {
        types.all.filter { !$0.isDeleted && node.timestamp - $0.at < Limits.newTypeAge }.map(\.name)
    }

    var knownTypes: [WorkerTypes.Entry] { types.all.filter { !$0.isDeleted } }

    func mergeTypes(_ others: [WorkerTypes.Entry]) { persistAndBroadcast(types.merge(others)) }

    /// Writes down what is new, and tells the others. Those who knew it say nothing more.
    private func persistAndBroadcast(_ updates: [WorkerTypes.Entry]) {
        guard !updates.isEmpty else { return }
        node.taskTypesOfWorkers = types.served
        node.volume.replace(Self.typesFileName, with: types.fileBytes) { [node] result in
            guard case .failure(let error) = result else { return }
            node.logger.warning(
                "cannot save the list of task types", metadata: ["error": "\(error)"])
        }
        for id in node.peers.values.sorted() { node.notify(.workerTypes, updates, to: id) }
    }

    func sendTypes(to peer: NodeID) {
        if !types.all.isEmpty { node.notify(.workerTypes, types.all, to: peer) }
    }

    // MARK: Upkeep

    /// How often old names are looked for, and how often it is news that a type is served.
    private var typeMaintenanceInterval: Duration { min(.seconds(3600), node.configuration.typeRetention / 30) }

    func runMaintenance() {
        guard !isStopped else { return }
        node.expireDepartedNodes()
        deleteIdleTypes()
        maintenanceTimer = node.scheduler.schedule(after: typeMaintenanceInterval) { [self] in
            onLoop { $0.runMaintenance() }
        }
    }

    /// Types that no worker has served for long go, unless tasks of them are open anywhere. One that is wanted again comes back
    /// with its worker.
    private func deleteIdleTypes() {
        let idle = types.idleTypes(for: node.configuration.typeRetention, at: node.timestamp)
        guard !idle.isEmpty, !isCheckingTypeUsage else { return }
        isCheckingTypeUsage = true
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            var unused: [String] = []
            for type in idle {
                if await !service.isInUse(type) { unused.append(type) }
            }
            let found = unused
            node.scheduler.execute { self.onLoop { $0.deleteType(found) } }
        }
    }

    private func deleteType(_ unused: [String]) {
        isCheckingTypeUsage = false
        // A worker may have come meanwhile.
        let idle = Set(types.idleTypes(for: node.configuration.typeRetention, at: node.timestamp))
        for type in unused where idle.contains(type) && deleteType(type) {
            node.logger.info(
                "removed a task type that no worker has served recently", metadata: ["type": "\(type)"])
        }
    }

    var typeTableStats: TableStats {
        TableStats(
            "task_types", entries: types.served.count, limit: Limits.workerTypes, dropped: types.rejectedCount,
            remedy: "delete unused task types (DELETE /api/task-types/NAME)")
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
        let page = await tasks(matching: TaskQuery(statuses: open, taskType: type, limit: 1))
        return !page.tasks.isEmpty || !page.missing.isEmpty
    }
}
