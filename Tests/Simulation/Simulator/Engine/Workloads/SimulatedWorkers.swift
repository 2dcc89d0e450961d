import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Simulated external workers, which lease tasks from any node, run them and report the outcomes. Workers are killed
/// and paused, and some responses to them are lost. About 30% of the workers do not report which leases they hold.
/// Of the others, most prefetch tasks.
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
        /// Whether the attempt was told to stop, and is still cleaning up.
        var isStopping = false
    }

    private struct Worker {
        var incarnation = 0
        var node: Int
        let slots: Int
        var leaseDuration: Duration
        /// Whether the worker lists the leases that it holds in each request, which renews them. If false, the lease
        /// duration must cover a whole task.
        var reportsHeldLeases = true
        var prefetch = 0
        /// The number of the current lease request. Responses to earlier requests are ignored.
        var requestNumber = 0
        var isDown = false
        /// Whether prefetched tasks are waiting for a slot. The worker sends at most one lease request meanwhile.
        var isHoldingPrefetched = false
        /// The response to that request.
        var prefetchedAhead: [LeasedTask] = []
        var held: [WorkerLease: HeldTask] = [:]
    }

    private let world: World
    private let eventLog: EventLog
    private let prefetchChecker: PrefetchChecker
    private var random: SeededGenerator
    private var workers: [Worker] = []
    private var isHealed = false
    private(set) var finished = 0

    init(_ plan: SimulationPlan, world: World, prefetchChecker: PrefetchChecker, eventLog: EventLog) {
        self.prefetchChecker = prefetchChecker
        self.world = world
        self.eventLog = eventLog
        random = SeededGenerator(seed: plan.seed, for: "workers")
        for number in 0..<plan.options["workers"] {
            workers.append(
                Worker(
                    node: Int.random(in: 0..<world.nodes.count, using: &random),
                    slots: Int.random(in: 1...4, using: &random),
                    leaseDuration: .seconds(Int64(random.drawLogUniform(in: 5...30)))))
            guard random.drawBool(percent: 30) else {
                workers[number].prefetch = random.drawBool(percent: 70) ? Int.random(in: 1...8, using: &random) : 0
                continue
            }
            workers[number].reportsHeldLeases = false
            workers[number].leaseDuration = Self.longestTask
        }
    }

    func start() {
        for workerIndex in workers.indices {
            world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...2000)))) { [self] in
                requestTasks(forWorkerAt: workerIndex)
            }
            scheduleFault(forWorkerAt: workerIndex)
        }
    }

    /// Stops injecting faults into the workers.
    func stopFaults() { isHealed = true }

    private func workerName(at workerIndex: Int) -> NodeName {
        guard let name = NodeName("w\(workerIndex)-\(workers[workerIndex].incarnation)") else {
            preconditionFailure("invalid worker name")
        }
        return name
    }

    // MARK: Faults

    private func scheduleFault(forWorkerAt workerIndex: Int) {
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 2000...120_000)))) { [self] in
            guard !isHealed else { return }
            killOrPauseWorker(at: workerIndex)
            scheduleFault(forWorkerAt: workerIndex)
        }
    }

    private func killOrPauseWorker(at workerIndex: Int, killPercent: Int = 60) {
        guard !workers[workerIndex].isDown else { return }
        workers[workerIndex].isDown = true
        workers[workerIndex].requestNumber += 1
        let isKilled = random.drawBool(percent: killPercent)
        eventLog.record(world.now, "worker \(self.workerName(at: workerIndex)) is \(isKilled ? "killed" : "stopped")")
        for (_, held) in leases(ofWorkerAt: workerIndex) where !held.isFinished {
            if isKilled {
                world.observations.recordRunEnd(held.run, .interrupted)
            } else {
                world.observations.recordPause(ofRunAt: held.run)
            }
        }
        if isKilled {
            workers[workerIndex].held = [:]
            workers[workerIndex].incarnation += 1
        }
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 10...60_000)))) { [self] in
            workers[workerIndex].isDown = false
            requestTasks(forWorkerAt: workerIndex)
        }
    }

    /// Returns the worker's leases in a deterministic order.
    private func leases(ofWorkerAt workerIndex: Int) -> [(WorkerLease, HeldTask)] {
        workers[workerIndex].held.sorted { $0.value.run < $1.value.run }.map { ($0.key, $0.value) }
    }

    // MARK: Leasing

    private func requestTasks(forWorkerAt workerIndex: Int) {
        guard !workers[workerIndex].isDown, !workers[workerIndex].isHoldingPrefetched else { return }
        workers[workerIndex].requestNumber += 1
        let worker = workers[workerIndex]
        let node = worker.node
        guard world.nodes[node].state == .up else { return switchToNextNode(workerIndex: workerIndex) }
        let request = LeaseRequest(
            worker: workerName(at: workerIndex), taskTypes: [Self.taskType],
            limit: worker.slots, wait: .seconds(Int64(random.drawLogUniform(in: 1...20)) - 1),
            leaseDuration: worker.leaseDuration,
            heldLeases: worker.reportsHeldLeases ? leases(ofWorkerAt: workerIndex).map(\.0) : nil)
        let free = worker.slots - worker.held.count
        // A worker that does not report its leases only sends requests when it has a free slot. Its leases last for the
        // requested duration.
        guard worker.reportsHeldLeases || free > 0 else {
            world.schedule(after: .milliseconds(200)) { [self] in
                if workers[workerIndex].requestNumber == worker.requestNumber { requestTasks(forWorkerAt: workerIndex) }
            }
            return
        }
        var sentRequest = request
        if !worker.reportsHeldLeases { sentRequest.limit = free }
        sentRequest.prefetch = worker.prefetch
        let view = prefetchChecker.agreedView?.number
        world.nodes[node].callService { [sentRequest] in
            await $0.workers.leaseTasks(sentRequest)
        } _: { [self, sentRequest] response in
            if case .tasks(let tasks, _) = response {
                prefetchChecker.checkResponse(tasks, to: sentRequest, viewAtRequest: view)
            }
            guard workers[workerIndex].requestNumber == worker.requestNumber, !workers[workerIndex].isDown else {
                return
            }
            handleLeaseResponse(response, workerIndex: workerIndex, from: node)
        }
        world.schedule(after: request.wait + Self.requestTimeout) { [self] in
            guard workers[workerIndex].requestNumber == worker.requestNumber, !workers[workerIndex].isDown else {
                return
            }
            switchToNextNode(workerIndex: workerIndex)
        }
    }

    private func switchToNextNode(workerIndex: Int) {
        workers[workerIndex].requestNumber += 1
        let request = workers[workerIndex].requestNumber
        workers[workerIndex].node = (workers[workerIndex].node + 1) % world.nodes.count
        world.schedule(after: .milliseconds(100)) { [self] in
            if workers[workerIndex].requestNumber == request { requestTasks(forWorkerAt: workerIndex) }
        }
    }

    private func handleLeaseResponse(_ response: LeaseResponse?, workerIndex: Int, from node: Int) {
        // Simulate a lost response, whose tasks never start.
        if !isHealed, workers[workerIndex].reportsHeldLeases, random.drawBool(percent: 3) {
            return switchToNextNode(workerIndex: workerIndex)
        }
        guard case .tasks(let tasks, let stopped) = response else { return switchToNextNode(workerIndex: workerIndex) }
        let hasNewStop = stopped.contains { workers[workerIndex].held[$0.lease]?.isStopping != true }
        for stopped in stopped { cancelTask(stopped, onWorkerAt: workerIndex) }
        for task in tasks where !task.isPrefetched { startTask(task, onWorkerAt: workerIndex, leasedFrom: node) }
        if tasks.last?.isPrefetched == true {
            holdPrefetched(tasks.filter(\.isPrefetched), workerIndex: workerIndex, from: node)
        } else if tasks.isEmpty, !hasNewStop {
            let request = workers[workerIndex].requestNumber
            world.schedule(after: .milliseconds(20)) { [self] in
                if workers[workerIndex].requestNumber == request { requestTasks(forWorkerAt: workerIndex) }
            }
        } else {
            requestTasks(forWorkerAt: workerIndex)
        }
    }

    /// Waits a moment, then starts the prefetched tasks for which slots have become free, and returns the others. The
    /// worker is often killed meanwhile.
    private func holdPrefetched(_ tasks: [LeasedTask], workerIndex: Int, from node: Int) {
        if !isHealed, random.drawBool(percent: 10) {
            prefetchChecker.recordLost(tasks)
            return killOrPauseWorker(at: workerIndex, killPercent: 100)
        }
        workers[workerIndex].requestNumber += 1
        workers[workerIndex].isHoldingPrefetched = true
        guard world.nodes[node].state == .up, random.drawBool(percent: 50) else {
            return startOrReturn(tasks, workerIndex: workerIndex, from: node)
        }
        let worker = workers[workerIndex]
        var request = LeaseRequest(
            worker: workerName(at: workerIndex), taskTypes: [Self.taskType], limit: 1,
            leaseDuration: worker.leaseDuration,
            heldLeases: tasks.map(\.lease) + leases(ofWorkerAt: workerIndex).map(\.0))
        (request.prefetch, request.unstartedLeases) = (worker.prefetch, Set(tasks.map(\.lease)))
        // Another node has no cache of the worker's leases, and must contact their owners.
        let other = world.nodes[(node + 1) % world.nodes.count]
        let target = other.state == .up && random.drawBool(percent: 50) ? other : world.nodes[node]
        let view = prefetchChecker.agreedView?.number
        workers[workerIndex].prefetchedAhead = []
        target.callService { [request] in
            await $0.workers.leaseTasks(request)
        } _: { [self, request] response in
            guard case .tasks(let more, let stopped) = response else { return }
            prefetchChecker.checkResponse(more, to: request, viewAtRequest: view)
            guard workers[workerIndex].requestNumber == worker.requestNumber else { return }
            for stopped in stopped { cancelTask(stopped, onWorkerAt: workerIndex) }
            workers[workerIndex].prefetchedAhead = more
        }
        startOrReturn(tasks, workerIndex: workerIndex, from: node)
    }

    private func startOrReturn(_ tasks: [LeasedTask], workerIndex: Int, from node: Int) {
        let incarnation = workers[workerIndex].incarnation
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...250)))) { [self] in
            let tasks = tasks + exchange(&workers[workerIndex].prefetchedAhead, with: [])
            workers[workerIndex].isHoldingPrefetched = false
            if !isHealed, workers[workerIndex].incarnation == incarnation, random.drawBool(percent: 5) {
                killOrPauseWorker(at: workerIndex, killPercent: 100)
            }
            guard workers[workerIndex].incarnation == incarnation else { return prefetchChecker.recordLost(tasks) }
            let worker = workers[workerIndex]
            let free = worker.isDown ? 0 : max(0, worker.slots - worker.held.values.count { !$0.isFinished })
            for task in tasks.prefix(free) { startTask(task, onWorkerAt: workerIndex, leasedFrom: node) }
            for task in tasks.dropFirst(free) {
                reportOutcome(
                    for: task.lease, outcome: .released, workerIndex: workerIndex, to: node, incarnation: incarnation
                ) {
                    [self] in prefetchChecker.checkReturned(task.lease.attempt)
                }
            }
            requestTasks(forWorkerAt: workerIndex)
        }
    }

    // MARK: Running tasks

    private func startTask(_ task: LeasedTask, onWorkerAt workerIndex: Int, leasedFrom node: Int) {
        world.observations.recordPayload(task.spec.payload, of: task.lease.attempt.id, readBy: .worker)
        let scenarioTasks = ScenarioTask.decodeAll(
            from: task.spec.isScenarioTask || task.spec.isTenantTask ? task.spec.payload : [])
        let scenarioScript = scenarioTasks.first.map { HandlerScript(milliseconds: $0.milliseconds) }
        guard let script = scenarioScript ?? HandlerScript(task.spec.payload) else { return }
        let attempt = task.lease.attempt
        let run = world.observations.recordRunStart(
            attempt.id, attempt.token, number: task.attemptNumber, node: node,
            nodeStartCount: world.nodes[node].startCount, worker: workerIndex, checkpoint: task.checkpoint)
        if !scenarioTasks.isEmpty {
            world.observations.inputs[run] = ScenarioTask.Input(scenarioTasks: scenarioTasks, awaited: task.awaited)
        }
        workers[workerIndex].held[task.lease] = HeldTask(run: run, script: script)
        let incarnation = workers[workerIndex].incarnation
        world.schedule(after: .milliseconds(Int64(script.milliseconds))) { [self] in
            finishTaskOnceUnpaused(task.lease, workerIndex: workerIndex, incarnation: incarnation)
        }
        guard script.savesCheckpoint else { return }
        world.schedule(after: .milliseconds(Int64(script.milliseconds / 2))) { [self] in
            saveCheckpoint(for: task.lease, workerIndex: workerIndex, incarnation: incarnation)
        }
    }

    /// Sends a checkpoint to the worker's current node, without retries. The task continues even if the checkpoint is
    /// not saved. Once it is saved, a delayed request arrives with the checkpoint that the attempt had before.
    private func saveCheckpoint(for lease: WorkerLease, workerIndex: Int, incarnation: Int) {
        let node = workers[workerIndex].node
        guard workers[workerIndex].incarnation == incarnation, !workers[workerIndex].isDown,
            world.nodes[node].state == .up,
            let held = workers[workerIndex].held[lease], !held.isFinished
        else { return }
        let update = AttemptUpdate(
            attempt: lease.attempt, checkpoint: world.observations.makeCheckpoint(forRunAt: held.run), sequence: 2)
        world.nodes[node].callService {
            await $0.workers.reportProgress(update, for: lease)
        } _: { [self] response in
            guard response == .recorded else { return }
            world.observations.recordCheckpointSaved(runIndex: held.run)
            guard world.nodes[node].state == .up else { return }
            let earlier = Array("\(world.observations.runs[held.run].checkpoint)".utf8)
            let delayed = AttemptUpdate(attempt: lease.attempt, checkpoint: earlier, sequence: 1)
            world.nodes[node].callService {
                await $0.workers.reportProgress(delayed, for: lease)
            } _: { _ in
            }
        }
    }

    /// Finishes the task now, or as soon as the paused worker resumes.
    private func finishTaskOnceUnpaused(_ lease: WorkerLease, workerIndex: Int, incarnation: Int) {
        guard workers[workerIndex].incarnation == incarnation, workers[workerIndex].held[lease]?.isFinished == false
        else { return }
        guard workers[workerIndex].isDown else { return finishTask(lease, onWorkerAt: workerIndex) }
        world.schedule(after: .milliseconds(100)) { [self] in
            finishTaskOnceUnpaused(lease, workerIndex: workerIndex, incarnation: incarnation)
        }
    }

    /// Stops an attempt. Half of those that have timed out first clean up, which no other task of their key may overlap.
    private func cancelTask(_ stopped: StoppedLease, onWorkerAt workerIndex: Int) {
        guard workers[workerIndex].held[stopped.lease]?.isStopping == false else { return }
        guard stopped.reason == .timeout, random.drawBool(percent: 50) else {
            return endStoppedTask(stopped, onWorkerAt: workerIndex)
        }
        workers[workerIndex].held[stopped.lease]?.isStopping = true
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 10...1500)))) { [self] in
            endStoppedTask(stopped, onWorkerAt: workerIndex)
        }
    }

    private func endStoppedTask(_ stopped: StoppedLease, onWorkerAt workerIndex: Int) {
        let lease = stopped.lease
        guard let held = workers[workerIndex].held[lease], !held.isFinished else { return }
        world.observations.recordRunEnd(held.run, .cancelled)
        workers[workerIndex].held[lease]?.isFinished = true
        let timeout = LogChecker.failure(of: lease.attempt, type: "timeout", isRetryable: true)
        reportOutcome(
            for: lease, outcome: stopped.reason == .timeout ? .failed(timeout) : .released, workerIndex: workerIndex,
            to: workers[workerIndex].node,
            incarnation: workers[workerIndex].incarnation)
    }

    private func finishTask(_ lease: WorkerLease, onWorkerAt workerIndex: Int) {
        guard let held = workers[workerIndex].held[lease] else { return }
        workers[workerIndex].held[lease]?.isFinished = true
        let isFailing = lease.attempt.token.attempt <= held.script.failures
        let outcome: LeaseOutcome
        switch (world.observations.inputs[held.run]?.scenarioTasks.first, held.script.outcome) {
        case (let scenarioTask?, _): outcome = scenarioTask.finishRun(at: held.run, in: world.observations)
        case (nil, .completes) where !isFailing:
            outcome = .completed(held.script.result)
            world.observations.recordRunEnd(held.run, .completed)
        case (nil, _):
            let isRetryable = held.script.outcome != .failsPermanently || isFailing
            outcome = .failed(LogChecker.failure(of: lease.attempt, type: "scripted", isRetryable: isRetryable))
            world.observations.recordRunEnd(held.run, .failed(isRetryable: isRetryable))
        }
        let worker = workers[workerIndex]
        // Sometimes send the outcome together with a new lease request, but only until faults are healed. Doing so
        // counts as a fault, because the worker abandons its pending lease request and may lose the response.
        if !isHealed, worker.reportsHeldLeases, !worker.isDown, !worker.isHoldingPrefetched,
            world.nodes[worker.node].state == .up,
            random.drawBool(percent: 50)
        {
            reportOutcomeAndRequestTasks(for: lease, outcome: outcome, workerIndex: workerIndex)
        } else {
            reportOutcome(
                for: lease, outcome: outcome, workerIndex: workerIndex, to: worker.node, incarnation: worker.incarnation
            )
        }
    }

    /// Sends the outcome together with a request for more tasks, as the client libraries do.
    private func reportOutcomeAndRequestTasks(for lease: WorkerLease, outcome: LeaseOutcome, workerIndex: Int) {
        workers[workerIndex].requestNumber += 1
        let worker = workers[workerIndex]
        var request = LeaseRequest(
            worker: workerName(at: workerIndex), taskTypes: [Self.taskType], limit: worker.slots,
            wait: .seconds(random.drawBool(percent: 70) ? 1 : 0), leaseDuration: worker.leaseDuration,
            heldLeases: leases(ofWorkerAt: workerIndex).map(\.0).filter { $0 != lease })
        request.prefetch = worker.prefetch
        let view = prefetchChecker.agreedView?.number
        world.nodes[worker.node].callService { [request] in
            await $0.workers.reportOutcomes([(lease, outcome)], andLease: request)
        } _: { [self, request] response in
            prefetchChecker.checkResponse(response?.tasks ?? [], to: request, viewAtRequest: view)
            if case .settled? = response?.verdicts.first {
                finished += 1
                if workers[workerIndex].incarnation == worker.incarnation { workers[workerIndex].held[lease] = nil }
            } else {
                reportOutcome(
                    for: lease, outcome: outcome, workerIndex: workerIndex, to: worker.node,
                    incarnation: worker.incarnation)
            }
            guard workers[workerIndex].requestNumber == worker.requestNumber else { return }
            handleLeaseResponse(
                response.map { .tasks($0.tasks, stopped: []) }, workerIndex: workerIndex, from: worker.node)
        }
        world.schedule(after: Self.requestTimeout) { [self] in
            if workers[workerIndex].requestNumber == worker.requestNumber { switchToNextNode(workerIndex: workerIndex) }
        }
    }

    /// Reports an outcome, and tries one node after another until the outcome is confirmed.
    private func reportOutcome(
        for lease: WorkerLease, outcome: LeaseOutcome, workerIndex: Int, to node: Int, incarnation: Int,
        onSettled: @escaping @Sendable () -> Void = {}
    ) {
        guard workers[workerIndex].incarnation == incarnation else { return }
        let retry: @Sendable () -> Void = { [self] in
            let next = (node + 1) % world.nodes.count
            world.schedule(after: .milliseconds(200)) { [self] in
                reportOutcome(
                    for: lease, outcome: outcome, workerIndex: workerIndex, to: next, incarnation: incarnation,
                    onSettled: onSettled)
            }
        }
        guard world.nodes[node].state == .up, !workers[workerIndex].isDown else { return retry() }
        world.nodes[node].callService {
            await $0.workers.reportOutcomes([(lease, outcome)]).first
        } _: { [self] verdict in
            guard case .settled? = verdict else { return retry() }
            onSettled()
            finished += 1
            if workers[workerIndex].incarnation == incarnation { workers[workerIndex].held[lease] = nil }
        }
    }
}
