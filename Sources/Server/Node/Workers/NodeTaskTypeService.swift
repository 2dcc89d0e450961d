import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Lists, declares and deletes task types. A type can be submitted if a node has a handler for it, a worker has served
/// it, it has an endpoint, it belongs to an SQS queue, or a client has declared it.
struct NodeTaskTypeService: TaskTypeService {
    let node: NodeContext

    /// The task types that any node or worker can run, which clients may submit. Types that are reserved for the
    /// cluster's internal use are excluded. Otherwise, a client could submit such a task to make the cluster sign
    /// arbitrary content.
    var names: [String] {
        let localTypes = node.attempts.taskTypes
        // Include the task types that are configured with an HTTP endpoint. They can run as soon as that setting takes
        // effect, which happens on all nodes at once.
        let endpointTypes = (node.settings?.types ?? []).filter { $0.endpoint != nil }.map(\.name)
        let others = node.capabilities.taskTypesOfWorkers.union(node.capabilities.taskTypesOfOthers).union(
            endpointTypes + (node.settings?.sqsTaskTypes ?? [])
        ).subtracting(localTypes)
        return (others.isEmpty ? localTypes : (localTypes + others).indexSorted()).filter {
            !$0.hasPrefix(TaskSpec.reservedTypePrefix)
        }
    }

    /// Returns the task types that can be submitted, querying the other nodes if any of `requiredTypes` is unknown
    /// here.
    ///
    /// A type that one node has accepted must be accepted by all nodes. The peers are queried because one of them may
    /// have learned of the type only a moment ago.
    func submittableTypes(including requiredTypes: Set<String>) async -> [String] {
        let known = names + TaskSpec.submittableTypes.filter(requiredTypes.contains)
        guard !requiredTypes.isSubset(of: known), node.typeSearch.tryAdmitLookup(at: node.now) else { return known }
        let others = await node.rpc.callPeers(.status, (), within: Limits.statusTimeout).responses.values
        let discovered = others.reduce(into: Set<String>()) { discovered, status in
            discovered.formUnion(status.taskTypes)
            discovered.formUnion(status.newTypes)
        }.intersection(requiredTypes).filter { !$0.hasPrefix(TaskSpec.reservedTypePrefix) }
        return Set(known).union(names).union(discovered).indexSorted()
    }

    func declareTaskTypes(_ types: [String]) async -> Bool {
        // The libraries declare the type of every submission, and nearly always a worker already serves it.
        guard !types.allSatisfy(node.capabilities.taskTypesOfWorkers.contains) else { return true }
        let unknown = Set(types).subtracting(names).indexSorted()
        return unknown.isEmpty ? true : await node.workerRequests.declareTypes(unknown)
    }

    func replaceBuiltinHandlers(ofTypes types: [String]) async -> Bool {
        let new = types.filter { TaskSpec.builtinTypes.contains($0) && !node.capabilities.isReplaced($0) }
        return new.isEmpty ? true : await node.workerRequests.declareTypes(new)
    }

    func deleteTaskType(_ name: String) async -> Bool { await node.workerRequests.deleteType(name) }

    func taskTypeReports() async -> [TaskTypeReport] {
        await taskTypeReports(from: await node.fanOut.collectStatuses())
    }

    func taskTypeReports(from statuses: NodeStatuses) async -> [TaskTypeReport] {
        var reports: [String: TaskTypeReport] = [:]
        let responses = statuses.responses.indexSorted { $0.key < $1.key }
        for (name, status) in responses {
            for type in status.taskTypes where !type.hasPrefix(TaskSpec.reservedTypePrefix) {
                reports[type, default: TaskTypeReport(name: type)].nodes.append(name)
            }
        }
        for entry in await node.workerRequests.knownTypes {
            if entry.isDeclared {
                reports[entry.name, default: TaskTypeReport(name: entry.name)].declaredAt = entry.at
            } else {
                reports[entry.name, default: TaskTypeReport(name: entry.name)].lastServedAt = entry.at
            }
        }
        for type in node.settings?.sqsTaskTypes ?? [] where reports[type] == nil {
            reports[type] = TaskTypeReport(name: type)
        }
        for type in node.settings?.types ?? [] {
            reports[type.name, default: TaskTypeReport(name: type.name)].settings = type
        }
        for (name, status) in responses {
            for breaker in status.breakers {
                let until = breaker.cooldown.map {
                    Timestamp(milliseconds: node.timestamp.milliseconds + $0.milliseconds)
                }
                reports[breaker.taskType]?.breakers.append((name, until))
            }
            for stats in status.types {
                let others = reports[stats.name]?.stats
                reports[stats.name]?.stats = others?.adding(stats) ?? stats
            }
        }
        return reports.values.indexSorted { $0.name < $1.name }
    }

    /// Returns whether a type has unfinished tasks or an endpoint, or is used by a schedule or a subscription. Also
    /// returns true if this cannot be determined now.
    func isTaskTypeInUse(_ type: String) async -> Bool {
        let settings = node.settings
        if settings?.typeSettings(named: type).endpoint != nil { return true }
        let templates = (settings?.schedules.map(\.task) ?? []) + (settings?.subscriptions.map(\.task) ?? [])
        for template in templates {
            // Dropped: a task decoding error; that task might have this type, so the type counts as in use.
            guard let spec = try? TaskSpec(encoded: template) else { return true }
            if spec.type == type { return true }
        }
        let open = Set(TaskStatus.allCases.filter { !$0.isFinal })
        let page = await node.taskService.tasks(matching: TaskQuery(statuses: open, taskType: type, limit: 1))
        return !page.tasks.isEmpty || !page.missing.isEmpty
    }
}
