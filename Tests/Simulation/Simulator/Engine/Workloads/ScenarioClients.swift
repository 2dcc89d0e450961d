import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger

/// Simulated clients for multi-step scenarios: unique keys, external completions, signals, suspended attempts, groups
/// and workflow retries. No other client touches their tasks.
///
/// `@unchecked`: used only on the simulation thread.
final class ScenarioClients: @unchecked Sendable {
    let clients: Clients
    let world: World
    let plan: SimulationPlan
    var random: SeededGenerator
    var sent = SubmittedScenarios()
    private var lastNumber = 0
    /// The acknowledged tasks that later tasks may wait for.
    private var awaitable: [TaskID] = []

    init(_ clients: Clients) {
        self.clients = clients
        world = clients.world
        plan = clients.plan
        random = SeededGenerator(seed: plan.seed, for: "clients of errands")
    }

    func scheduleOperations() {
        for operation in plan.operations where operation.kind == .scenario {
            world.schedule(after: .milliseconds(Int64(operation.at))) { [self] in perform(operation) }
        }
    }

    private func perform(_ operation: Operation) {
        random = SeededGenerator(seed: operation.salt)
        switch Int.random(in: 0..<12, using: &random) {
        case 0..<3: sendUniqueKeyBurst()
        case 3: submitApproval()
        case 4: submitTasksAwaitingSignal()
        case 5..<7: submitSuspendingTask()
        case 7: storeFile()
        case 8: submitNestedWorkflow(operationNumber: operation.number)
        default: submitWorkflow(operationNumber: operation.number)
        }
    }

    // MARK: Calls

    /// Calls a random running node after a random delay of less than `delay` milliseconds. `completion` receives nil if
    /// there is no response.
    func callRandomNode<Value: Sendable>(
        _ callDescription: String, withinMilliseconds delay: Int = 1,
        _ body: @escaping @Sendable (any ClusterService) async -> Value,
        _ completion: @escaping @Sendable (Value?) -> Void
    ) {
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...delay) - 1))) { [self] in
            let node = world.nodes.indices.filter(clients.isReachable).randomElement(using: &random) ?? 0
            clients.callService(callDescription, at: node, body) { [self] value in
                clients.eventLog.record(
                    world.now, "node \(node) responds to \(callDescription): \("\(value as Any)".prefix(160))")
                completion(value)
            }
        }
    }

    func makeScenarioTask(ending end: ScenarioTask.End = .completes) -> ScenarioTask {
        lastNumber += 1
        let length = max(1, random.drawLogUniform(in: 1...400) * plan.workPercent / 100)
        return ScenarioTask(number: lastNumber, milliseconds: 2 * UInt32(length), end: end)
    }

    func makeSpec(for scenarioTask: ScenarioTask) -> TaskSpec {
        let isForWorker = plan.options["workers"] > 0 && random.drawBool(percent: 40)
        return TaskSpec(
            type: isForWorker ? SimulatedWorkers.taskType : SimulatedHandler.taskType, payload: scenarioTask.payload,
            queue: ScenarioTask.queue, retry: RetryPolicy(maxRetries: 2, base: 100, maximum: 500), timeout: 60_000)
    }

    /// Submits a task once, and calls `next` if the task is acknowledged. Without a response, the task may or may not
    /// exist.
    func submit(
        _ spec: TaskSpec, withinMilliseconds delay: Int = 1, onAccepted next: (@Sendable (TaskID) -> Void)? = nil
    ) {
        callRandomNode("a scenario task submission", withinMilliseconds: delay) {
            await $0.submission.submit([spec]).first
        } _: { [self] outcome in
            guard case .accepted(let task)?? = outcome else { return }
            sent.accepted.append(task.id)
            awaitable.append(task.id)
            next?(task.id)
        }
    }

    // MARK: Unique keys

    private static let uniqueKeys = [
        Uniqueness(key: "first", onRepeat: .keep), Uniqueness(key: "single", onRepeat: .keep, until: .end),
        Uniqueness(key: "seldom", onRepeat: .keep, until: .period(20_000)),
        Uniqueness(key: "latest", onRepeat: .replace),
        Uniqueness(key: "soon", onRepeat: .replace, maxDelayMilliseconds: 1500),
        Uniqueness(key: "all", onRepeat: .append), Uniqueness(key: "three", onRepeat: .append, size: 3),
        Uniqueness(key: alignedKey, onRepeat: .append),
    ]
    /// The unique key whose requests are grouped into tumbling windows of `alignment` milliseconds.
    private static let alignedKey = "aligned"
    private static let alignment: UInt64 = 2000

    /// Sends two to six requests with the same unique key to random nodes.
    private func sendUniqueKeyBurst() {
        let place = Int.random(in: Self.uniqueKeys.indices, using: &random)
        let unique = Self.uniqueKeys[place]
        let delay = random.drawBool(percent: 25) ? 0 : UInt64(random.drawLogUniform(in: 50...4000))
        for _ in 0..<Int.random(in: 2...6, using: &random) {
            let scenarioTask = makeScenarioTask()
            var spec = makeSpec(for: scenarioTask)
            spec.type =
                plan.options["workers"] > 0 && place % 2 == 0 ? SimulatedWorkers.taskType : SimulatedHandler.taskType
            spec.delay = min(delay, unique.maxDelayMilliseconds ?? delay)
            spec.unique = unique
            if unique.key == Self.alignedKey {
                // Add a random offset to simulate clients with different clocks, so that a request may arrive after a
                // request of the next window.
                let time = UInt64(world.now.nanoseconds / 1_000_000) + UInt64.random(in: 0..<4000, using: &random)
                let remainder = Self.alignment - time % Self.alignment
                spec.delay = remainder
                spec.unique?.window = time + remainder
            }
            spec.orderingKey = Uniqueness.orderingKey(for: BodyDigest(high: plan.seed, low: UInt64(place)))
            if unique.onRepeat == .append { spec.payload = Array("[".utf8) + spec.payload + "]".utf8 }
            // Always send an idempotency key if the simulation limits the memory for such keys. For a request without a
            // key, the node stores its own record to detect duplicates, and only estimates that record's size.
            if random.drawBool(percent: 50) || plan.options["key-bytes"] > 0 {
                spec.idempotency = TaskSpec.Idempotency(
                    key: "errand \(scenarioTask.number)", body: BodyDigest(high: 1, low: 2))
            }
            sent.requests[scenarioTask.number] = SubmittedScenarios.Request(spec: spec, sentAt: world.now)
            sendUniqueKeyRequest(spec, requestNumber: scenarioTask.number, attempt: 0)
        }
    }

    /// Sends a request with a unique key. A request that also has an idempotency key is resent until it is accepted,
    /// and sometimes afterwards.
    private func sendUniqueKeyRequest(_ spec: TaskSpec, requestNumber number: Int, attempt: Int) {
        guard attempt < Clients.maxAttempts else { return }
        callRandomNode("request \(number)", withinMilliseconds: 4000) {
            await $0.submission.submit([spec]).first
        } _: { [self] outcome in
            switch outcome ?? nil {
            case .accepted(let task):
                sent.accepted.append(task.id)
                sent.requests[number]?.tasks.append(task.id)
                if sent.requests[number]?.acceptedAt == nil { sent.requests[number]?.acceptedAt = world.now }
                guard random.drawBool(percent: 30) else { return }
            case .rejected(.unconfirmed), nil: break
            case .rejected: sent.requests[number]?.isRejected = spec.idempotency == nil
            }
            if spec.idempotency != nil { sendUniqueKeyRequest(spec, requestNumber: number, attempt: attempt + 1) }
        }
    }

    // MARK: External completions and signals

    /// The maximum expiry, in milliseconds, of an approval task that must expire if no client completes it.
    static let longestExpiry: UInt64 = 20_000

    func makeApprovalSpec() -> TaskSpec {
        let expiry =
            random.drawBool(percent: 60) ? UInt64(random.drawLogUniform(in: 500...Int(Self.longestExpiry))) : nil
        return TaskSpec(type: TaskSpec.waitType, queue: ScenarioTask.queue, expiry: expiry)
    }

    /// Submits a task that waits for a client, sometimes with a dependency. Then submits a dependent task, and sends up
    /// to three external completions.
    private func submitApproval() {
        var spec = makeApprovalSpec()
        if random.drawBool(percent: 50), let last = awaitable.last {
            spec.dependencies = TaskDependencies(parents: [last], onFailure: .run)
        }
        submit(spec) { [self] id in
            var child = self.makeSpec(for: makeScenarioTask())
            child.dependencies = TaskDependencies(
                parents: [id], onFailure: random.drawBool(percent: 50) ? .run : .cancel)
            submit(child, withinMilliseconds: 8000)
            for _ in 0..<Int.random(in: 0...3, using: &random) { completeExternally(id, mayFail: true) }
        }
    }

    /// Records that a client will send a completion request for `target`. Returns the request's index in
    /// `sent.completions`, and the result value to send. The value has about 1, 1,100 or 66,000 bytes, to test both
    /// results that fit in the ledger and results that are too large for it.
    private func recordExternalCompletion(for target: SubmittedScenarios.Target, isFailure: Bool = false) -> (
        place: Int, value: [UInt8]
    ) {
        let bytes =
            random.pickWeighted([(1, 12), (1100, 7), (66_000, 1)]) + sent.completions.count { $0.target == target }
        sent.completions.append(SubmittedScenarios.Completion(target: target, bytes: isFailure ? nil : bytes))
        return (sent.completions.count - 1, SubmittedScenarios.makeResultValue(byteCount: bytes))
    }

    func completeExternally(
        _ id: TaskID, signal: String? = nil, mayFail: Bool = false, withinMilliseconds delay: Int = 8000
    ) {
        let isFailure = mayFail && random.drawBool(percent: 20)
        let (place, value) = recordExternalCompletion(
            for: signal.map { .signal($0) } ?? .task(id), isFailure: isFailure)
        let failure = TaskFailure(type: SubmittedScenarios.declined, message: "the client says so", isRetryable: false)
        callRandomNode("the external completion of \(id)", withinMilliseconds: delay) {
            await $0.captureResult {
                try await $0.tasks.completeExternally(id, with: isFailure ? .failure(failure) : .value(value))
            }
        } _: { [self] outcome in
            switch outcome {
            case .success(.finished(let status, let isRecorded)):
                sent.completions[place].reportedEnd = (id, status)
                sent.completions[place].isRecorded = isRecorded
            case .failure(.unavailable): sent.completions[place].isRecorded = false
            default: break
            }
        }
    }

    /// Returns the name of a new or existing signal for a task to wait for. For a new signal, also schedules up to two
    /// requests that send the signal.
    ///
    /// Returns nil if the simulation limits the memory for idempotency keys, because a node stores a signal's value
    /// even if that exceeds the limit.
    func scheduleSignal() -> String? {
        guard plan.options["key-bytes"] == 0 else { return nil }
        if random.drawBool(percent: 25),
            case .signal(let name)? = sent.completions.randomElement(using: &random)?.target
        {
            return name
        }
        let name = "signal \(makeScenarioTask().number)"
        for _ in 0..<random.pickWeighted([(0, 1), (1, 6), (2, 3)]) {
            let (place, value) = recordExternalCompletion(for: .signal(name))
            callRandomNode("the \(name)", withinMilliseconds: 10_000) {
                await $0.sendSignal(name, value: value)
            } _: { [self] outcome in
                guard case .stored(let id, let isRecorded)? = outcome else { return }
                sent.completions[place].reportedEnd = (id, .completed)
                sent.completions[place].isRecorded = isRecorded
            }
        }
        return name
    }

    private func storeFile() {
        let file = StoredFile(
            SubmittedScenarios.makeResultValue(byteCount: random.pickWeighted([(1, 12), (1100, 7), (66_000, 1)])))
        callRandomNode("a file") {
            await $0.storeFile(file, retentionMilliseconds: 86_400_000)
        } _: { [self] outcome in
            if case .stored(let id, _)? = outcome { sent.accepted.append(id) }
        }
    }

    private func submitTasksAwaitingSignal() {
        guard let name = scheduleSignal() else { return }
        for _ in 0..<Int.random(in: 1...2, using: &random) {
            var spec = makeSpec(for: makeScenarioTask())
            spec.addDependency(onSignal: name)
            submit(spec, withinMilliseconds: 10_000)
        }
    }

    // MARK: Suspended attempts

    func drawSuspension() -> ScenarioTask.Pause {
        var pause = ScenarioTask.Pause(isAny: random.drawBool(percent: 30))
        if random.drawBool(percent: 70) {
            for _ in 0..<Int.random(in: 1...2, using: &random) {
                if let name = scheduleSignal(), !pause.signals.contains(name) { pause.signals.append(name) }
            }
            if random.drawBool(percent: 40) { pause.tasks = awaitable.suffix(1) }
        }
        if pause.signals.isEmpty && pause.tasks.isEmpty || random.drawBool(percent: 60) {
            pause.delay = UInt64(random.drawLogUniform(in: 50...8000))
        }
        return pause
    }

    private func submitSuspendingTask() {
        var scenarioTask = makeScenarioTask(ending: random.drawBool(percent: 30) ? .failsRetryably : .completes)
        scenarioTask.pauses = (0..<Int.random(in: 1...3, using: &random)).map { _ in drawSuspension() }
        submit(makeSpec(for: scenarioTask))
    }

    // MARK: Cleanup

    /// Completes or cancels the tasks that wait only for a client's action. All other tasks must finish by themselves.
    func finishWaitingTasks() {
        let records = world.nodes.flatMap { node in
            SliceMeter.withoutCounting {
                node.inspect { $0.servedLedgers.flatMap { $0.copy.state.tasks.filter(\.spec.isScenarioTask) } } ?? []
            }
        }
        for record in records.sorted(by: { $0.id < $1.id }) where !record.status.isFinal {
            if record.spec.kind == .signal {
                completeExternally(record.id, signal: record.spec.unique?.key, withinMilliseconds: 1)
            } else if record.spec.kind.isCompletedExternally, record.spec.expiry == nil || record.spec.kind.storesValue,
                record.pendingParents.isEmpty
            {
                completeExternally(record.id, withinMilliseconds: 1)
            } else if record.spec.plan?.pausesOnFailure == true {
                let steps = records.filter { $0.spec.workflow?.workflow == record.id && $0.id != record.id }
                guard steps.allSatisfy(\.status.isFinal), steps.contains(where: { $0.status != .completed })
                else { continue }
                cancelWorkflow(record.id, withinMilliseconds: 1)
            }
        }
    }
}
