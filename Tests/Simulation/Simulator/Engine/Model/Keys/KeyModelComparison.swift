import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Compares a cluster with the possible states of `KeyModel`, and acts as its only worker.
final class KeyModelComparison {
    /// What a client can see of a task.
    private enum Observation: Equatable {
        case missing, awaitingParent, waiting, ready, running
        case merged(into: Int?)
        case finished(status: String, outcomeSource: Int?)
    }

    private let cluster: APICluster
    /// The states that agree with everything observed so far. Never empty.
    private(set) var states = [KeyModel()]
    private(set) var snapshots: [Int: TaskSnapshot] = [:]  // Bound: one entry per task of a test run.
    private(set) var leases: [Int: WorkerLease] = [:]  // Bound: one entry per task of a test run.
    /// The IDs that plain submissions returned.
    var returnedIDs: [Int: String] = [:]  // Bound: one entry per task of a test run.
    /// A successor has the metadata of its withdrawn step, so only its ID identifies it.
    private var successors: [TaskID: Int] = [:]  // Bound: one entry per task of a test run.
    private var outcomeSources: [Int: (run: UInt32, source: Int?)] = [:]  // Bound: one entry per task of a test run.

    init(_ cluster: APICluster) { self.cluster = cluster }

    /// Returns the result or error message of a task's attempts. Some results are too large to be stored with the task.
    static func outcomeText(of index: Int, isResult: Bool) -> String {
        "\(index)" + String(repeating: "r", count: isResult && index % 8 == 1 ? Limits.parentResultBytes : 0)
    }

    func applyToModel(_ action: (inout KeyModel) -> Void) {
        for index in states.indices { action(&states[index]) }
    }

    // MARK: Task states

    /// Waits until the cluster has settled in a state that the model allows, and discards the model's other states.
    func verifyTaskStates(within limit: Duration, firingTimers: Bool) throws {
        states = try KeyModel.settledStates(from: states, firingTimers: firingTimers)
        let (expected, deadline) = (states.map(Self.predictObservations), cluster.world.now + limit)
        var isFirstCheck = true
        while true {
            cluster.world.run(for: .milliseconds(60))
            let actual = try observeTasks()
            if expected.contains(actual) {
                states = zip(states, expected).filter { $0.1 == actual }.map(\.0)
                // Clients cannot see when a task joins its key's queue, which may follow the change that was just seen.
                if !isFirstCheck { cluster.world.run(for: .milliseconds(60)) }
                return
            }
            isFirstCheck = false
            guard cluster.world.now > deadline else { continue }
            let differences = expected.map { wanted in
                actual.indices.filter { actual[$0] != wanted[$0] }.map {
                    "t\($0) is \(actual[$0]), expected \(wanted[$0])"
                }
            }
            throw APICluster.Failure(differences.min { $0.count < $1.count }?.joined(separator: "; ") ?? "")
        }
    }

    private static func predictObservations(in state: KeyModel) -> [Observation] {
        state.tasks.enumerated().map { index, task -> Observation in
            if task.keyState == .absent { return .missing }
            if task.status.isFinal { return .finished(status: task.status.rawValue, outcomeSource: task.outcomeSource) }
            if task.status == .running { return .running }
            if let other = task.mergedInto { return .merged(into: other) }
            return task.awaitsParent ? .awaitingParent : state.isReady(index) ? .ready : .waiting
        }
    }

    private func observeTasks() throws -> [Observation] {
        var query = TaskQuery(limit: Limits.pageTasks)
        query.queue = KeyModelTask.queue
        for (index, task) in states[0].tasks.enumerated() {
            guard let step = task.predecessor.flatMap({ snapshots[$0] }) else { continue }
            successors[TaskID(successorOf: step.id, run: step.run)] = index
        }
        snapshots = [:]
        for task in try cluster.callService({ [query] in await $0.tasks.tasks(matching: query) }).tasks {
            guard let index = index(of: task.id, task.spec), snapshots.updateValue(task, forKey: index) == nil else {
                throw APICluster.Failure("the list has the extra task \(task.id) with \(task.spec.labels)")
            }
        }
        return try states[0].tasks.indices.map { try observeTask($0) }
    }

    private func observeTask(_ index: Int) throws -> Observation {
        guard let task = snapshots[index] else {
            guard let id = returnedIDs[index].flatMap({ TaskID($0) }) else { return .missing }
            return .merged(into: self.index(ofTask: id))
        }
        if task.status.isFinal {
            return .finished(status: task.status.name, outcomeSource: try outcomeSource(of: task, at: index))
        }
        if task.status == .processing { return .running }
        if task.status == .pending { return .ready }
        if let other = task.mergedInto { return .merged(into: self.index(ofTask: other)) }
        return task.parents.contains { $0 == nil } ? .awaitingParent : .waiting
    }

    /// Returns the task whose result or error a finished task has.
    private func outcomeSource(of task: TaskSnapshot, at index: Int) throws -> Int? {
        guard task.status == .completed || task.status == .failed else { return nil }
        if let known = outcomeSources[index], known.run == task.run, known.source != nil { return known.source }
        let isResult = task.status == .completed
        let text = try cluster.request("GET", "/api/tasks/\(task.id)")[isResult ? "result" : "error.message"]
        let source = states[0].tasks.indices.first { Self.outcomeText(of: $0, isResult: isResult) == text }
        outcomeSources[index] = (task.run, source)
        return source
    }

    private func index(ofTask id: TaskID) -> Int? { snapshots.first { $0.value.id == id }?.key }

    private func index(of id: TaskID, _ spec: TaskSpec) -> Int? {
        successors[id] ?? spec.labels["index"].flatMap { Int($0) }
    }

    // MARK: Leases

    /// Leases tasks until the model allows no more, and returns them. Throws if the cluster hands out more or fewer.
    func leaseAllTasks(within limit: Duration) throws -> [Int] {
        var leased: [Int] = []
        let leasable = { self.states[0].tasks.indices.filter(self.states[0].mayLease) }
        try cluster.wait(for: "leases among \(leasable())", upTo: limit) {
            let tasks = try cluster.leaseReadyTasks()
            leased += try tasks.map { try verifyAndRecordLease($0) }
            return tasks.isEmpty && leasable().isEmpty
        }
        return leased
    }

    private func verifyAndRecordLease(_ task: LeasedTask) throws -> Int {
        guard let index = index(of: task.lease.attempt.id, task.spec), states[0].mayLease(index) else {
            throw APICluster.Failure("t\(task.spec.labels["index"] ?? "?") was leased, but must not run now")
        }
        let (payload, expected) = (
            String(decoding: task.spec.payload, as: UTF8.self), states[0].tasks[index].payloadJSON
        )
        let matching = states.filter { $0.tasks[index].payloadJSON == payload }
        guard !matching.isEmpty else {
            throw APICluster.Failure("t\(index) has the payload \(payload), expected \(expected)")
        }
        (states, leases[index]) = (matching, task.lease)
        applyToModel { $0.lease(index) }
        return index
    }
}
