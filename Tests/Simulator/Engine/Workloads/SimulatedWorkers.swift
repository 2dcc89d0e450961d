import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Simulated external workers, which lease tasks from any node, run them and report the outcomes. Workers are killed
/// and paused, and some responses to them are lost. About 30% of the workers do not report which leases they hold.
///
/// `@unchecked`: used only on the simulation thread.
final class SimulatedWorkers: @unchecked Sendable {
    static let taskType = "outside"
    /// How long a worker waits for a response beyond the requested wait time before it tries the next node.
    private static let requestTimeout = Duration.seconds(10)
    private static let longestTask = Duration.seconds(60)

    private struct HeldTask {
        let run: Int
        let script: HandlerScript
        /// Whether the attempt has finished. The task's owner may not know the outcome yet.
        var isFinished = false
    }

    private struct Worker {
        var incarnation = 0
        var node: Int
        let slots: Int
        var leaseDuration: Duration
        /// Whether the worker lists its leases in each request. A worker that does not needs a lease duration that
        /// covers a whole task, because nothing renews its leases.
        var reportsHeldLeases = true
        /// The number of the current lease request. Responses to earlier requests are ignored.
        var requestNumber = 0
        var isDown = false
        var held: [WorkerLease: HeldTask] = [:]
    }

    private let world: World
    private let eventLog: EventLog
    private var random: SeededGenerator
    private var workers: [Worker] = []
    private var isHealed = false
    private(set) var finished = 0

    init(_ plan: SimulationPlan, world: World, eventLog: EventLog) {
        self.world = world
        self.eventLog = eventLog
        random = SeededGenerator(seed: plan.seed, for: "workers")
        for number in 0..<plan.options["workers"] {
            workers.append(
                Worker(
                    node: Int.random(in: 0..<plan.nodes, using: &random), slots: Int.random(in: 1...4, using: &random),
                    leaseDuration: .seconds(Int64(random.drawLogUniform(in: 5...30)))))
            guard random.drawBool(percent: 30) else { continue }
            workers[number].reportsHeldLeases = false
            workers[number].leaseDuration = Self.longestTask
        }
    }

    func start() {
        for index in workers.indices {
            world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...2000)))) { [self] in
                requestTasks(index)
            }
            scheduleFault(index)
        }
    }

    /// Stops injecting faults into the workers.
    func stopFaults() { isHealed = true }

    private func workerName(at index: Int) -> NodeName {
        guard let name = NodeName("w\(index)-\(workers[index].incarnation)") else {
            preconditionFailure("invalid worker name")
        }
        return name
    }

    // MARK: Faults

    private func scheduleFault(_ index: Int) {
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 2000...120_000)))) { [self] in
            guard !isHealed else { return }
            injectFault(index)
            scheduleFault(index)
        }
    }

    private func injectFault(_ index: Int) {
        guard !workers[index].isDown else { return }
        workers[index].isDown = true
        workers[index].requestNumber += 1
        let isKilled = random.drawBool(percent: 60)
        eventLog.record(world.now, "worker \(self.workerName(at: index)) is \(isKilled ? "killed" : "stopped")")
        for (_, held) in leases(of: index) where !held.isFinished {
            if isKilled {
                world.observations.recordRunEnd(held.run, .interrupted)
            } else {
                world.observations.recordPause(ofRun: held.run)
            }
        }
        if isKilled {
            workers[index].held = [:]
            workers[index].incarnation += 1
        }
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 10...60_000)))) { [self] in
            workers[index].isDown = false
            requestTasks(index)
        }
    }

    /// Returns the worker's leases in a deterministic order.
    private func leases(of index: Int) -> [(WorkerLease, HeldTask)] {
        workers[index].held.sorted { $0.value.run < $1.value.run }.map { ($0.key, $0.value) }
    }

    // MARK: Leasing

    private func requestTasks(_ index: Int) {
        guard !workers[index].isDown else { return }
        workers[index].requestNumber += 1
        let worker = workers[index]
        let node = worker.node
        guard world.nodes[node].state == .up else { return switchToNextNode(index) }
        let request = LeaseRequest(
            worker: workerName(at: index), taskTypes: [Self.taskType],
            limit: worker.slots, wait: .seconds(Int64(random.drawLogUniform(in: 1...20)) - 1),
            leaseDuration: worker.leaseDuration,
            heldLeases: worker.reportsHeldLeases ? leases(of: index).map(\.0) : nil)
        let free = worker.slots - worker.held.count
        // A worker that does not report its leases only sends requests when it has a free slot. Its leases last for the
        // requested duration.
        guard worker.reportsHeldLeases || free > 0 else {
            world.schedule(after: .milliseconds(200)) { [self] in
                if workers[index].requestNumber == worker.requestNumber { requestTasks(index) }
            }
            return
        }
        var sentRequest = request
        if !worker.reportsHeldLeases { sentRequest.limit = free }
        world.nodes[node].callService { [sentRequest] in
            await $0.workers.leaseTasks(sentRequest)
        } _: { [self] response in
            guard workers[index].requestNumber == worker.requestNumber, !workers[index].isDown else { return }
            handleLeaseResponse(response, index, from: node)
        }
        world.schedule(after: request.wait + Self.requestTimeout) { [self] in
            guard workers[index].requestNumber == worker.requestNumber, !workers[index].isDown else { return }
            switchToNextNode(index)
        }
    }

    private func switchToNextNode(_ index: Int) {
        workers[index].requestNumber += 1
        let request = workers[index].requestNumber
        workers[index].node = (workers[index].node + 1) % world.nodes.count
        world.schedule(after: .milliseconds(100)) { [self] in
            if workers[index].requestNumber == request { requestTasks(index) }
        }
    }

    private func handleLeaseResponse(_ response: LeaseResponse?, _ index: Int, from node: Int) {
        // Simulate a lost response, whose tasks never start.
        if !isHealed, workers[index].reportsHeldLeases, random.drawBool(percent: 3) { return switchToNextNode(index) }
        guard case .tasks(let tasks, let stopped) = response else { return switchToNextNode(index) }
        for stopped in stopped { cancelTask(stopped.lease, index) }
        for task in tasks { startTask(task, index, from: node) }
        if tasks.isEmpty, stopped.isEmpty {
            let request = workers[index].requestNumber
            world.schedule(after: .milliseconds(20)) { [self] in
                if workers[index].requestNumber == request { requestTasks(index) }
            }
        } else {
            requestTasks(index)
        }
    }

    // MARK: Running tasks

    private func startTask(_ task: LeasedTask, _ index: Int, from node: Int) {
        let scenarioTasks = ScenarioTask.decodeAll(from: task.spec.isScenarioTask ? task.spec.payload : [])
        let scenarioScript = scenarioTasks.first.map { HandlerScript(milliseconds: $0.milliseconds) }
        guard let script = scenarioScript ?? HandlerScript(task.spec.payload) else { return }
        let attempt = task.lease.attempt
        let run = world.observations.recordRunStart(
            attempt.id, attempt.token, node: node, start: world.nodes[node].startCount, worker: index,
            checkpoint: task.checkpoint)
        if !scenarioTasks.isEmpty {
            world.observations.inputs[run] = ScenarioTask.Input(scenarioTasks: scenarioTasks, awaited: task.awaited)
        }
        workers[index].held[task.lease] = HeldTask(run: run, script: script)
        let incarnation = workers[index].incarnation
        world.schedule(after: .milliseconds(Int64(script.milliseconds))) { [self] in
            finishWhenResumed(task.lease, index, incarnation: incarnation)
        }
        guard script.savesCheckpoint else { return }
        world.schedule(after: .milliseconds(Int64(script.milliseconds / 2))) { [self] in
            saveCheckpoint(task.lease, index, incarnation: incarnation)
        }
    }

    /// Sends a checkpoint to the worker's current node, without retries. A worker that cannot save continues its task.
    private func saveCheckpoint(_ lease: WorkerLease, _ index: Int, incarnation: Int) {
        let node = workers[index].node
        guard workers[index].incarnation == incarnation, !workers[index].isDown, world.nodes[node].state == .up,
            let held = workers[index].held[lease], !held.isFinished
        else { return }
        let update = AttemptUpdate(attempt: lease.attempt, checkpoint: world.observations.makeCheckpoint(for: held.run))
        world.nodes[node].callService {
            await $0.workers.reportProgress(update, for: lease)
        } _: { [self] response in
            if response == .recorded { world.observations.recordCheckpointSaved(run: held.run) }
        }
    }

    /// Finishes the task now, or as soon as the paused worker resumes.
    private func finishWhenResumed(_ lease: WorkerLease, _ index: Int, incarnation: Int) {
        guard workers[index].incarnation == incarnation, workers[index].held[lease]?.isFinished == false else { return }
        guard workers[index].isDown else { return finishTask(lease, index) }
        world.schedule(after: .milliseconds(100)) { [self] in finishWhenResumed(lease, index, incarnation: incarnation)
        }
    }

    private func cancelTask(_ lease: WorkerLease, _ index: Int) {
        guard let held = workers[index].held[lease], !held.isFinished else { return }
        world.observations.recordRunEnd(held.run, .cancelled)
        workers[index].held[lease]?.isFinished = true
        reportOutcome(lease, .released, index, at: workers[index].node, incarnation: workers[index].incarnation)
    }

    private func finishTask(_ lease: WorkerLease, _ index: Int) {
        guard let held = workers[index].held[lease] else { return }
        workers[index].held[lease]?.isFinished = true
        let isFailing = lease.attempt.token.attempt <= held.script.failures
        let outcome: LeaseOutcome
        switch (world.observations.inputs[held.run]?.scenarioTasks.first, held.script.outcome) {
        case (let scenarioTask?, _): outcome = scenarioTask.finishRun(held.run, world.observations)
        case (nil, .completes) where !isFailing:
            outcome = .completed(held.script.result)
            world.observations.recordRunEnd(held.run, .completed)
        case (nil, _):
            let isRetryable = held.script.outcome != .failsPermanently || isFailing
            outcome = .failed(TaskFailure(type: "scripted", message: "the script says so", isRetryable: isRetryable))
            world.observations.recordRunEnd(held.run, .failed(isRetryable: isRetryable))
        }
        let worker = workers[index]
        // A combined request abandons the pending lease request and perhaps its response, so it counts as a fault.
        if !isHealed, worker.reportsHeldLeases, !worker.isDown, world.nodes[worker.node].state == .up,
            random.drawBool(percent: 50)
        {
            reportOutcomeAndLease(lease, outcome, index)
        } else {
            reportOutcome(lease, outcome, index, at: worker.node, incarnation: worker.incarnation)
        }
    }

    /// Sends the outcome together with a request for more tasks, as the client libraries do.
    private func reportOutcomeAndLease(_ lease: WorkerLease, _ outcome: LeaseOutcome, _ index: Int) {
        workers[index].requestNumber += 1
        let worker = workers[index]
        let request = LeaseRequest(
            worker: workerName(at: index), taskTypes: [Self.taskType], limit: worker.slots,
            leaseDuration: worker.leaseDuration,
            heldLeases: leases(of: index).map(\.0).filter { $0 != lease })
        world.nodes[worker.node].callService {
            await $0.workers.reportOutcomes([(lease, outcome)], andLease: request)
        } _: { [self] response in
            if case .settled? = response?.verdicts.first {
                finished += 1
                if workers[index].incarnation == worker.incarnation { workers[index].held[lease] = nil }
            } else {
                reportOutcome(lease, outcome, index, at: worker.node, incarnation: worker.incarnation)
            }
            guard workers[index].requestNumber == worker.requestNumber else { return }
            handleLeaseResponse(response.map { .tasks($0.tasks, stopped: []) }, index, from: worker.node)
        }
        world.schedule(after: Self.requestTimeout) { [self] in
            if workers[index].requestNumber == worker.requestNumber { switchToNextNode(index) }
        }
    }

    /// Reports an outcome, and tries one node after another until the outcome is confirmed.
    private func reportOutcome(
        _ lease: WorkerLease, _ outcome: LeaseOutcome, _ index: Int, at node: Int, incarnation: Int
    ) {
        guard workers[index].incarnation == incarnation else { return }
        let retry: @Sendable () -> Void = { [self] in
            let next = (node + 1) % world.nodes.count
            world.schedule(after: .milliseconds(200)) { [self] in
                reportOutcome(lease, outcome, index, at: next, incarnation: incarnation)
            }
        }
        guard world.nodes[node].state == .up, !workers[index].isDown else { return retry() }
        world.nodes[node].callService {
            await $0.workers.reportOutcomes([(lease, outcome)]).first
        } _: { [self] verdict in
            guard case .settled? = verdict else { return retry() }
            finished += 1
            if workers[index].incarnation == incarnation { workers[index].held[lease] = nil }
        }
    }
}
