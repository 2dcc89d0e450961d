import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A model-based test of ordering keys, deduplication and limits per key on tasks from every source: applies a seeded
/// sequence of actions to a simulated cluster and to `KeyModel`, and compares the two after each action.
package final class KeyModelRun {
    private enum Action {
        case submit, complete, fail, cancelTask, cancelWorkflow, retry, changeLimit
        case advanceTime, failover, gracefulRestart, restore
    }

    private static let weights: [(Action, Int)] = [
        (.submit, 36), (.complete, 18), (.fail, 12), (.cancelTask, 7), (.cancelWorkflow, 5), (.retry, 12),
        (.changeLimit, 6),
        (.advanceTime, 3), (.failover, 2), (.gracefulRestart, 1), (.restore, 2),
    ]
    private static let actionsPerRun = 36
    // These two limits keep the number of the model's possible states small.
    private static let maxWaitingTasks = 8
    private static let maxTimers = 3

    private let cluster: APICluster
    private let comparison: KeyModelComparison
    private var generator: KeyModelGenerator
    private var log: [String] = []
    private let restoredNodeCount: Int
    /// Whether tasks were restored into several nodes. They poll for parents that are restored after them, which is
    /// too slow for short timers.
    private var pollsForOutcomes = false
    /// When the oldest running timer began.
    private var timersSince: Instant?
    private var tasksWithExpiry: [Int] = []

    /// One of the possible states. They all agree on the statuses of the tasks.
    private var model: KeyModel { comparison.states[0] }

    package static func verdict(forSeed seed: UInt64) -> ModelVerdict {
        var run: KeyModelRun?
        do {
            run = try KeyModelRun(seed: seed)
            for _ in 0..<actionsPerRun { try run?.performRandomAction() }
            try run?.completeAllTasks()
            return .passed
        } catch is KeyModel.TooManyStates {
            return .inconclusive("the model of keys has too many possible states")
        } catch {
            return .failed((["seed \(seed), keys: \(error), after:"] + (run?.log ?? [])).joined(separator: "\n  "))
        }
    }

    private init(seed: UInt64) throws {
        var settings = WorldSettings(seed: seed, nodes: seed % 2 == 0 ? 1 : 3)
        (settings.drift, settings.hasRedis) = (0, seed % 3 != 0)
        // The simulator checks the encoding, and this test must be fast.
        settings.verifiesEncoding = false
        settings.drawDiskPayloads()
        cluster = try APICluster(settings)
        // A node that has just joined confirms a new schedule only after this delay, in which it would fire twice.
        cluster.world.run(for: Limits.fencingDelay)
        if seed % 8 == 3 { try cluster.age(rounds: 4) }
        comparison = KeyModelComparison(cluster)
        restoredNodeCount = seed % 5 == 0 ? 3 : 1
        generator = KeyModelGenerator(seed: seed, allowsShortPeriod: restoredNodeCount == 1)
        generator.remainingTimers = Self.maxTimers
        try changeLimit()
    }

    private func performRandomAction() throws {
        var isPerformed = false
        while !isPerformed { isPerformed = try performAndVerify(generator.random.pickWeighted(Self.weights)) }
        if generator.random.drawBool(percent: 60) { try leaseAllTasks() }
    }

    /// Checks that no tasks wait for each other, which the model alone would accept.
    private func completeAllTasks() throws {
        repeat { try leaseAllTasks() } while try performAndVerify(.complete) || performAndVerify(.advanceTime)
        if let index = model.tasks.firstIndex(where: \.isWaiting) { throw APICluster.Failure("t\(index) never runs") }
    }

    private func leaseAllTasks() throws {
        let leased = try comparison.leaseAllTasks(within: .seconds(1))
        if !leased.isEmpty { log.append("lease \(leased)") }
    }

    /// Returns false if the action is not possible in the current state.
    private func performAndVerify(_ wanted: Action) throws -> Bool {
        let began = cluster.world.now
        // Timers must not fire in the middle of a client's action.
        let action = timersSince.map { began - $0 > .seconds(2) } == true ? Action.advanceTime : wanted
        guard try performIfPossible(action) else { return false }
        let isSlow = [.advanceTime, .failover, .gracefulRestart, .restore].contains(action)
        if isSlow { waitForTimers() }
        // The usual limit is shorter than the polling intervals, which would hide a missing notification.
        try comparison.verifyTaskStates(within: .seconds(pollsForOutcomes ? 20 : 1), firingTimers: isSlow)
        if comparison.states.contains(where: \.hasShortPeriod) { timersSince = timersSince ?? began }
        return true
    }

    private func waitForTimers() {
        // When a task expires, its duplicate can start a new deduplication period.
        let mayStartPeriod = model.tasks.contains { $0.key == .shortPeriod && $0.isWaiting }
        let rounds = (timersSince == nil ? 0 : 1) + (mayStartPeriod ? 1 : 0)
        cluster.world.run(for: .seconds(ModelTask.shortSeconds * rounds) + .milliseconds(300))
        (timersSince, generator.remainingTimers) = (nil, pollsForOutcomes ? 0 : Self.maxTimers)
    }

    private func performIfPossible(_ action: Action) throws -> Bool {
        switch action {
        case .submit: return try submitIfPossible()
        case .complete, .fail:
            guard let index = pickTask(where: { $0.status == .running }) else { return false }
            try finishAttempt(of: index, succeeding: action == .complete)
        case .cancelTask:
            guard let index = pickTask(where: { !$0.status.isFinal }) else { return false }
            try send("DELETE", "/api/tasks/\(taskID(index))", note: "cancel t\(index)")
            comparison.applyToModel { $0.cancel(index) }
        case .cancelWorkflow:
            guard let workflow = pickRunningWorkflow() else { return false }
            try send("DELETE", "/api/workflows/\(workflowID(workflow))", note: "cancel the workflow of t\(workflow)")
            comparison.applyToModel { $0.cancelWorkflow(workflow) }
        case .retry: return try retryIfPossible()
        case .changeLimit: try changeLimit()
        case .advanceTime:
            guard timersSince != nil else { return false }
            log.append("advance time")
        case .failover, .gracefulRestart: try restartRandomNode(gracefully: action == .gracefulRestart)
        case .restore:
            log.append("back up, and restore into \(restoredNodeCount) nodes")
            try cluster.replaceByRestoredBackup(nodes: restoredNodeCount)
            cluster.world.run(for: Limits.restoredClaimDelay)
            pollsForOutcomes = restoredNodeCount > 1
            comparison.applyToModel { $0.dropAllLeases() }
        }
        return true
    }

    // MARK: Requests

    @discardableResult
    private func send(_ method: String, _ path: String, _ body: String = "", succeeds: Bool = true, note: String? = nil)
        throws -> APICluster.Response
    {
        if let note { log.append(note) }
        let node = Int.random(in: cluster.world.nodes.indices, using: &generator.random)
        let response = try cluster.request(method, path, body, at: node)
        guard succeeds ? response.status < 300 : response.status == 409 else {
            throw APICluster.Failure("\(method) \(path) \(body) returned \(response.status) \(response.text)")
        }
        return response
    }

    private func taskID(_ index: Int) -> String { comparison.snapshots[index]?.id.description ?? "unknown" }

    private func workflowID(_ firstStep: Int) -> String {
        comparison.snapshots[firstStep]?.spec.workflow?.workflow.description ?? "unknown"
    }

    private func pickTask(where isEligible: (KeyModelTask) -> Bool) -> Int? {
        let tasks = model.tasks
        return tasks.indices.filter { tasks[$0].exists && isEligible(tasks[$0]) }.randomElement(
            using: &generator.random)
    }

    private func pickRunningWorkflow() -> Int? {
        // A message stays finished when one of its tasks is retried.
        let workflows = model.tasks.filter { !$0.status.isFinal && !($0.source == .subscription && $0.isManualRetry) }
            .compactMap(\.workflow)
        return workflows.filter { !model.cancelledWorkflows.contains($0) }.randomElement(using: &generator.random)
    }

    // MARK: Submissions

    private func submitIfPossible() throws -> Bool {
        guard model.tasks.count(where: \.isWaiting) < Self.maxWaitingTasks,
            let source = (KeyModelTask.Source.allCases + [.plain]).randomElement(using: &generator.random)
        else { return false }
        let first = model.tasks.count
        var (workflow, parents): (Int?, [Int]) = (nil, [])
        switch source {
        case .plain, .schedule: break
        case .step, .nestedStep, .subscription: workflow = first
        case .dependent:
            guard let parent = pickTask(where: { !$0.status.isUnsuccessful }) else { return false }
            parents = [parent]
        case .addedStep:
            guard let running = pickRunningWorkflow(), model.tasks[running].source != .subscription else {
                return false
            }
            (workflow, parents) = (running, model.steps(of: running))
        }
        var bodies: [String] = []
        for index in first..<first + (workflow == nil ? 1 : Int.random(in: 1...3, using: &generator.random)) {
            var task = generator.drawTask(index, from: source, possibleParents: parents)
            task.workflow = workflow
            if source != .subscription { parents.append(index) }
            if task.request.isDelayed || task.request.expiry == .running {
                timersSince = timersSince ?? cluster.world.now
            }
            if task.request.expiry == .running { tasksWithExpiry.append(index) }
            log.append("submit t\(index): \(task.summary)")
            bodies.append(task.submissionJSON { taskID($0) })
            comparison.applyToModel { $0.submit(task) }
        }
        try submit(bodies, startingAt: first)
        return true
    }

    private func submit(_ bodies: [String], startingAt first: Int) throws {
        let steps = #""tasks": [\#(bodies.joined(separator: ", "))]"#
        let workflow = #"{"on_task_failure": "continue", \#(steps)}"#
        switch model.tasks[first].source {
        case .plain: comparison.returnedIDs[first] = try send("POST", "/api/tasks", bodies[0])["id"]
        case .dependent: try send("POST", "/api/tasks", bodies[0])
        case .step: try send("POST", "/api/workflows", workflow)
        case .addedStep:
            try send("POST", "/api/workflows/\(workflowID(model.tasks[first].workflow ?? first))/tasks", "{\(steps)}")
        case .nestedStep: try send("POST", "/api/tasks", #"{"task_type": "apus.workflow", "payload": \#(workflow)}"#)
        case .schedule:
            try send("PUT", "/api/schedules/s\(first)", #"{"interval": 1, "task": \#(bodies[0])}"#)
            cluster.world.run(for: .milliseconds(1100))
            try send("DELETE", "/api/schedules/s\(first)")
        case .subscription:
            for (position, body) in bodies.enumerated() {
                try send("PUT", "/api/subscriptions/s\(position)", #"{"topic": "t\#(first)", "task": \#(body)}"#)
            }
            try send("POST", "/api/topics/t\(first)", #"{"payload": {"prefix": "key"}}"#)
        }
    }

    // MARK: Other actions

    private func finishAttempt(of index: Int, succeeding: Bool) throws {
        guard let lease = comparison.leases[index] else { throw APICluster.Failure("t\(index) has no lease") }
        let text = KeyModelComparison.outcomeText(of: index, isResult: succeeding)
        if succeeding {
            log.append("complete t\(index)")
            try cluster.reportOutcome(lease, .completed(Array("\"\(text)\"".utf8)))
            return comparison.applyToModel { $0.complete(index) }
        }
        let isRetryable = generator.random.drawBool(percent: 50)
        log.append("fail t\(index)\(isRetryable ? "" : " permanently")")
        try cluster.reportOutcome(lease, .failed(TaskFailure(type: "test", message: text, isRetryable: isRetryable)))
        comparison.applyToModel { $0.fail(index, isRetryable: isRetryable) }
    }

    private func retryIfPossible() throws -> Bool {
        guard let index = pickTask(where: { $0.status.isUnsuccessful }) else { return false }
        if let workflow = model.tasks[index].workflow {
            // A workflow's retry keeps the timers of steps that never started. `ReferenceModel` covers those rules.
            let steps = model.steps(of: workflow)
            let keepsTimers = steps.contains {
                (model.tasks[$0].status == .cancelled
                    || model.tasks[$0].status == .failed && !model.tasks[$0].hasStarted)
                    && (timersSince != nil || tasksWithExpiry.contains($0)
                        || model.tasks[$0].key == .replace && !tasksWithExpiry.isEmpty)
            }
            guard !keepsTimers, !model.cancelledWorkflows.contains(workflow),
                steps.allSatisfy({ model.tasks[$0].status.isFinal })
            else { return false }
        }
        let succeeds = !model.isSuperseded(index)
        try send("POST", "/api/tasks/\(taskID(index))/retry", succeeds: succeeds, note: "retry t\(index)")
        if succeeds { comparison.applyToModel { $0.retry(index) } }
        return true
    }

    private func changeLimit() throws {
        let limit = generator.random.drawBool(percent: 75) ? Int.random(in: 1...3, using: &generator.random) : nil
        // This rate makes starts use the token bucket, but delays them too little for the model to notice.
        let rate = generator.random.drawBool(percent: 25) ? "19" : "null"
        let limits = limit.map { #"{"concurrency": \#($0), "rate_limit": \#(rate)}"# } ?? "null"
        try send(
            "PATCH", "/api/queues/\(KeyModelTask.queue)", #"{"per_key": \#(limits)}"#, note: "set per_key to \(limits)")
        comparison.applyToModel { $0.tenantConcurrency = limit }
    }

    private func restartRandomNode(gracefully: Bool) throws {
        let index = Int.random(in: cluster.world.nodes.indices, using: &generator.random)
        log.append("\(gracefully ? "stop" : "kill") and restart node \(index)")
        let node = cluster.world.nodes[index]
        if gracefully { node.leave(within: .seconds(3)) } else { node.crash(.kill) }
        try cluster.wait(for: "node \(index) to exit") { !node.isUp }
        cluster.world.run(for: .milliseconds(generator.random.drawBool(percent: 50) ? 300 : 3000))
        node.start()
        try cluster.waitUntilReplicated()
        // A new owner starts no tasks during its fencing delay.
        cluster.world.run(for: .seconds(3))
    }
}
