import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Tracks the task types that workers serve.
extension WorkerRequests {
    /// The name of the file in the node's data directory that stores the task types that workers have served.
    static let typesFileName = "task-types"

    /// Records that a worker serves these task types.
    ///
    /// - Parameter renewingTimestamps: if false, types that were served before keep their timestamp.
    /// - Returns: the types that were accepted within the cluster's type limit.
    func registerServedTypes(_ names: NameSet, renewingTimestamps: Bool = true) -> NameSet {
        guard registeredTypeLists.value(of: names, at: node.now) == nil else { return names }
        let (updates, rejected) = types.markServed(
            names.names, at: node.timestamp, renewingAfter: renewingTimestamps ? typeMaintenanceInterval : nil)
        persistAndBroadcastTypes(updates)
        // The worker repeats its types in every request, so log only when the rejected types change.
        if !rejected.isEmpty, rejected != rejectedTypes {
            rejectedTypes = rejected
            node.logger.warning(
                "the maximum number of task types has been reached; rejecting new task types from workers",
                metadata: [
                    "first": "\(rejected[0])", "count": "\(rejected.count)", "limit": "\(Limits.workerTypes)",
                    "advice": "delete unused task types (DELETE /api/task-types/NAME)",
                ])
        }
        guard rejected.isEmpty else { return NameSet(Set(names).subtracting(rejected)) }
        if renewingTimestamps { registeredTypeLists.set(names, to: (), at: node.now) }
        return names
    }

    /// Declares task types before any worker serves them. Returns false if the type limit does not allow all of them.
    func declareTypes(_ names: [String]) -> Bool {
        let (updates, rejected) = types.declareTypes(names, at: node.timestamp)
        persistAndBroadcastTypes(updates)
        return rejected.isEmpty
    }

    /// Deletes a task type. Returns false if the type is unknown or already deleted.
    func deleteType(_ type: String) -> Bool {
        guard let updates = types.deleteType(named: type, at: node.timestamp) else { return false }
        persistAndBroadcastTypes([updates])
        return true
    }

    /// The recently added task types, which other nodes may not know yet.
    var newTypes: [String] {
        types.all.filter { !$0.isDeleted && node.timestamp - $0.at < Limits.newTypeAge }.map(\.name)
    }

    var knownTypes: [WorkerTypes.Entry] { types.all.filter { !$0.isDeleted } }

    func mergeTypes(_ peerTypes: [WorkerTypes.Entry]) {
        persistAndBroadcastTypes(types.mergeReturningChanges(peerTypes))
    }

    /// Saves the types to disk and sends the updates to all peers. A peer that already has an update does not forward
    /// it again.
    private func persistAndBroadcastTypes(_ updates: [WorkerTypes.Entry]) {
        guard !updates.isEmpty else { return }
        for names in registeredTypeLists.unexpiredKeys(at: node.now) { registeredTypeLists.remove(names) }
        node.capabilities.taskTypesOfWorkers = types.served
        if updates.contains(where: { TaskSpec.builtinTypes.contains($0.name) }) { applyReplacedBuiltinTypes() }
        node.platform.volume.replace(Self.typesFileName, with: types.fileBytes) { [node] result in
            guard case .failure(let error) = result else { return }
            node.logger.warning(
                "cannot save the list of task types", metadata: ["error": "\(error)"])
        }
        for id in node.links.peers.values.indexSorted() { node.rpc.notify(.workerTypes, updates, to: id) }
    }

    /// Keeps the node's slots from running, or stealing, the tasks of built-in types that applications handle themselves.
    func applyReplacedBuiltinTypes() {
        node.queue.onLoop { [types = NameSet(node.attempts.taskTypes)] in
            $0.owner.setLocalTaskTypes(types)
            $0.thieves.ownTypes = types
            $0.scheduleTurn()
        }
        for peer in node.links.peers.values.indexSorted() { node.announceCapabilities(to: peer) }
    }

    func sendTypes(to peer: NodeID) {
        if !types.all.isEmpty { node.rpc.notify(.workerTypes, types.all, to: peer) }
    }

    // MARK: Maintenance

    /// How often idle types are deleted, and how often the timestamp of a served type is renewed.
    private var typeMaintenanceInterval: Duration { min(.seconds(3600), node.configuration.typeRetention / 30) }

    func runMaintenance() {
        guard !isStopped else { return }
        node.capabilities.expireDepartedNodes(except: node.links.linkedNames)
        startDeletingIdleTypes()
        maintenanceTimer = node.scheduler.schedule(after: typeMaintenanceInterval) { [self] in
            runMaintenance()
        }
    }

    /// Deletes the types that no worker has served for a long time, unless they are still in use anywhere in the
    /// cluster. A deleted type is restored when a worker serves it again.
    private func startDeletingIdleTypes() {
        // A built-in handler must not silently take over from an application that is rarely used.
        let idle = types.typesIdle(longerThan: node.configuration.typeRetention, at: node.timestamp).filter {
            !TaskSpec.builtinTypes.contains($0)
        }
        guard !idle.isEmpty, !isCheckingTypeUsage else { return }
        isCheckingTypeUsage = true
        let service = node.typeService
        Task.detached(executorPreference: node.handlerExecutor) { [self, node] in
            var unusedTypes: [String] = []
            for type in idle {
                if await !service.isTaskTypeInUse(type) { unusedTypes.append(type) }
            }
            let found = unusedTypes
            node.scheduler.execute { self.onLoop { $0.deleteType(found) } }
        }
    }

    private func deleteType(_ unusedTypes: [String]) {
        isCheckingTypeUsage = false
        // Check again, because a worker may have served a type during the usage check.
        let idle = Set(types.typesIdle(longerThan: node.configuration.typeRetention, at: node.timestamp))
        for type in unusedTypes where idle.contains(type) && deleteType(type) {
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

extension Limits {
    /// How long a worker's list of types counts as registered, before each type's timestamp is checked again.
    static let typeListAge = Duration.seconds(1)
}
