import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Compares a cluster with the reference model, and acts as its only worker. Tasks are matched by the name in their metadata.
final class ModelComparison {
    private let cluster: APICluster
    private let model: ReferenceModel
    /// The ID of the newest task or workflow with each name.
    private(set) var ids: [String: TaskID] = [:]  // Bound: one entry per name in a test run.
    var leases: [String: WorkerLease] = [:]  // Bound: one lease per entry of `ids`.

    init(_ cluster: APICluster, _ model: ReferenceModel) {
        self.cluster = cluster
        self.model = model
    }

    /// Waits until every task has the status that the model predicts, and then leases all ready tasks. Throws if a
    /// status differs, or the leased tasks are not exactly those that the model allows.
    func verifyClusterMatchesModel(within limit: Duration) throws {
        model.applyAutomaticTransitions()
        var difference: String?
        do {
            try cluster.wait(for: "the model's state", upTo: limit) {
                difference = try firstDifference()
                return difference == nil
            }
        } catch {
            throw APICluster.Failure(difference ?? "\(error)")
        }
        // Give the task outcomes time to reach Redis. Until they do, the steps of a finished workflow cannot be retried
        // individually.
        cluster.world.run(for: .milliseconds(60))
        let expected = model.leasable.map(\.name)
        try cluster.wait(for: "leases of \(expected)", upTo: limit) {
            for task in try cluster.leaseReadyTasks() { try verifyAndRecordLease(task) }
            return model.leasable.isEmpty
        }
    }

    private func firstDifference() throws -> String? {
        var actual: [String: TaskStatus] = [:]
        for isOfWorkflows in [false, true] {
            var query = TaskQuery(limit: Limits.pageTasks)
            query.listsWorkflows = isOfWorkflows
            for task in try cluster.callService({ [query] in await $0.tasks.tasks(matching: query) }).tasks {
                guard let name = Self.taskName(of: task.spec) else { continue }
                guard actual[name] == nil else {
                    if !task.status.isFinal { return "\(name) exists twice" }
                    continue
                }
                (actual[name], ids[name]) = (task.status, task.id)
            }
        }
        for (name, expected) in model.tasks.map({ ($0.name, $0.status) })
            + model.workflows.map({ ($0.name, $0.status) })
        {
            let status = actual.removeValue(forKey: name)
            // A cancelled nested workflow may be missing from the cluster. The task that starts the workflow may have
            // been cancelled before it submitted the workflow.
            if status == nil, expected == .cancelled, name.contains(".") {
                ids[name] = nil
                continue
            }
            guard let status, expected.isFinal ? status.name == expected.rawValue : !status.isFinal else {
                return "\(name) is \(status?.name ?? "missing"), expected \(expected)"
            }
        }
        return actual.filter { !$0.value.isFinal }.keys.min().map {
            "\($0) is unfinished, but the model has no such task"
        }
    }

    private static func taskName(of spec: TaskSpec) -> String? {
        if case .compensation? = spec.workflow?.role { return "undo " + (spec.workflow?.ref ?? "") }
        return spec.labels["name"]
    }

    private func verifyAndRecordLease(_ leased: LeasedTask) throws {
        let name = Self.taskName(of: leased.spec) ?? "an unnamed task"
        guard let task = model.leasable.first(where: { $0.name == name }) else {
            throw APICluster.Failure("\(name) was leased, but must not run now")
        }
        guard leased.spec.payload.elementsEqual("\(task.payload)".utf8) else {
            throw APICluster.Failure(
                "\(name) has the payload \(String(decoding: leased.spec.payload, as: UTF8.self)), expected \(task.payload)"
            )
        }
        guard leased.spec.priority == .high, leased.spec.timeout == 7_200_000, leased.spec.resultTTL == 7_200_000 else {
            throw APICluster.Failure("\(name) lacks the declared defaults \(ModelTask.declaredDefaults)")
        }
        let given = leased.parents.compactMap { $0?.result }.map { String(decoding: $0, as: UTF8.self) }
        let expected =
            task.parents.compactMap(\.currentRun.result)
            + [task.signal.flatMap { model.signals[$0] }].compactMap(\.self)
        guard expected.allSatisfy(given.contains) else {
            throw APICluster.Failure("\(name) was given the results \(given), expected \(expected)")
        }
        (task.status, task.currentRun.hasStarted, leases[name]) = (.running, true, leased.lease)
    }
}
