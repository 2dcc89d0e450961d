import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Clients that submit workflows. Each workflow is a small graph, and most steps have a compensation.
extension Clients {
    func submitWorkflow(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt, for: "how a workflow is sent")
        let isKeyed = generator.drawBool(percent: 50)
        submitWorkflow(operation, hasIdempotencyKey: isKeyed, at: operation.node, attempt: 0)
        guard isKeyed, generator.drawBool(percent: 50) else { return }
        let other = Int.random(in: world.nodes.indices, using: &generator)
        let later = generator.drawBool(percent: 40) ? 0 : generator.drawLogUniform(in: 1...30_000)
        world.schedule(after: .milliseconds(Int64(later))) { [self] in
            submitWorkflow(operation, hasIdempotencyKey: isKeyed, at: other, attempt: 0)
        }
    }

    /// Submits a workflow, and retries after a rejection. With an idempotency key, every attempt sends the same
    /// workflow. Without one, each attempt is a new workflow.
    private func submitWorkflow(_ operation: Operation, hasIdempotencyKey isKeyed: Bool, at node: Int, attempt: Int) {
        let node = node % world.nodes.count
        guard attempt < Self.maxAttempts else { return }
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in
                submitWorkflow(operation, hasIdempotencyKey: isKeyed, at: node + 1, attempt: attempt + 1)
            }
        }
        guard isReachable(node) else { return retry() }
        var generator = SeededGenerator(seed: operation.salt)
        let name = isKeyed ? "\(operation.number)" : "\(operation.number).\(attempt)"
        var draft = Self.makeWorkflowDraft(named: name, durationPercent: plan.workPercent, using: &generator)
        addCallbackURLs(to: &draft, for: operation)
        scriptStepsToAddChildren(in: &draft, for: operation)
        if isKeyed {
            draft.idempotency = TaskSpec.Idempotency(
                key: "workflow \(name)", body: BodyDigest(high: 1, low: 2), window: 86_400_000)
        }
        submissions.workflows.recordSent(draft, at: world.now)
        callService("a workflow", at: node) { [draft] in
            await $0.submission.submit(draft)
        } _: { [self, draft] submission in
            let first = submissions.workflows.workflowID(named: name)
            submissions.workflows.recordResponse(draft, submission, at: world.now)
            switch submission {
            case .accepted(let tasks):
                guard let id = tasks.first?.id else { return }
                eventLog.record(world.now, "node \(node) accepts the workflow \(id) of \(draft.steps.count) steps")
                handleWorkflowAccepted(id, previouslyAcceptedAs: first, operation: operation, at: node)
            case .repeated(let id):
                eventLog.record(world.now, "node \(node) already has the workflow \(id)")
                handleWorkflowAccepted(id, previouslyAcceptedAs: first, operation: operation, at: node)
            case .rejected(.unconfirmed, _) where !isKeyed, nil where !isKeyed: break
            case .rejected, .unknownTaskTypes, nil: retry()
            }
        }
    }

    private func handleWorkflowAccepted(
        _ id: TaskID, previouslyAcceptedAs first: TaskID?, operation: Operation, at node: Int
    ) {
        if let first { return report(.repeated(first: first, id, by: node)) }
        counters.workflows += 1
        scheduleWorkflowLookupsAndCancel(of: id, seed: operation.salt)
        scheduleWorkflowExtension(of: id, for: operation)
    }

    /// Schedules two lookups of the workflow on random nodes, and cancels about one workflow in eight.
    private func scheduleWorkflowLookupsAndCancel(of id: TaskID, seed salt: UInt64) {
        var generator = SeededGenerator(seed: salt &+ 1)
        for _ in 0..<2 {
            let node = Int.random(in: world.nodes.indices, using: &generator)
            world.schedule(after: .milliseconds(Int64(generator.drawLogUniform(in: 100...60_000)))) { [self] in
                guard isReachable(node) else { return }
                let requestedAt = world.now
                callService("a lookup of the workflow \(id)", at: node) {
                    await $0.captureResult { try await $0.workflows.workflow(id) }
                } _: { [self] lookup in
                    if let lookup { report(.workflow(id, lookup, by: node, requestedAt: requestedAt)) }
                }
            }
        }
        guard generator.drawBool(percent: 12) else { return }
        let node = Int.random(in: world.nodes.indices, using: &generator)
        world.schedule(after: .milliseconds(Int64(generator.drawLogUniform(in: 10...5000)))) { [self] in
            guard isReachable(node) else { return }
            submissions.workflows.recordCancelRequest(id)
            callService("a cancellation of the workflow \(id)", at: node) {
                await $0.captureResult { try await $0.tasks.cancel(id) }
            } _: { _ in
            }
        }
    }

    /// Randomly adds callback URLs to the workflow and to some of its steps.
    private func addCallbackURLs(to draft: inout WorkflowDraft, for operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt, for: "who is told of a workflow")
        guard generator.drawBool(percent: plan.options["callbacks"]) else { return }
        draft.callbackURL = "https://receiver.example/workflow/\(draft.name ?? "")"
        for index in draft.steps.indices where generator.drawBool(percent: 20) {
            draft.steps[index].spec.callbackURL = "https://receiver.example/step/\(draft.name ?? "")/\(index)"
        }
    }

    private static func makeWorkflowDraft(
        named name: String, durationPercent: Int, using generator: inout SeededGenerator
    ) -> WorkflowDraft {
        func makePayload(_ outcome: HandlerScript.Outcome = .completes, failures: UInt32 = 0) -> [UInt8] {
            let length = max(1, UInt32(generator.drawLogUniform(in: 1...2000)) * UInt32(durationPercent) / 100)
            return HandlerScript(milliseconds: length, outcome: outcome, failures: failures).payload
        }
        func makeFollowUp(failurePercent: Int) -> FollowUp {
            let outcome: HandlerScript.Outcome =
                generator.drawBool(percent: failurePercent) ? .failsPermanently : .completes
            return FollowUp(
                type: SimulatedHandler.taskType,
                payload: makePayload(outcome, failures: generator.drawBool(percent: 10) ? 1 : 0),
                retry: RetryPolicy(maxRetries: 2, base: 100, maximum: 500))
        }
        let isFailing = generator.drawBool(percent: 50)
        let count = Int.random(in: 1...6, using: &generator)
        var steps: [WorkflowDraft.Step] = []
        for index in 0..<count {
            let fails = isFailing && (index == count - 1 || generator.drawBool(percent: 15))
            var spec = TaskSpec(
                type: SimulatedHandler.taskType,
                payload: makePayload(
                    fails ? .failsPermanently : .completes, failures: generator.drawBool(percent: 10) ? 1 : 0),
                retry: RetryPolicy(maxRetries: 2, base: 100, maximum: 500))
            var parents: [Int] = []
            for parent in 0..<index where generator.drawBool(percent: 50) { parents.append(parent) }
            if !parents.isEmpty { spec.dependencies.onFailure = generator.drawBool(percent: 80) ? .cancel : .run }
            steps.append(
                WorkflowDraft.Step(
                    ref: "s\(index)", spec: spec, parents: parents,
                    compensation: generator.drawBool(percent: 80) ? makeFollowUp(failurePercent: 5) : nil))
        }
        var callbacks: [WorkflowPlan.Callback] = []
        for occasion in WorkflowPlan.Occasion.allCases where generator.drawBool(percent: 40) {
            callbacks.append(WorkflowPlan.Callback(occasion, makeFollowUp(failurePercent: 5)))
        }
        return WorkflowDraft(
            name: name, plan: WorkflowPlan(stopsOnFailure: generator.drawBool(percent: 70), callbacks: callbacks),
            steps: steps)
    }
}
