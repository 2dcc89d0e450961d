import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Workflows that gain steps while they run, either from their own steps (`SimulatedHandler`) or from clients.
extension Clients {
    /// Changes the scripts of random steps so that they add child steps to the workflow. Some of these steps also fail
    /// once, so that their retry adds the same children again.
    func scriptStepsToAddChildren(in draft: inout WorkflowDraft, for operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt, for: "how a workflow grows")
        guard draw.drawBool(percent: plan.options["dynamic-workflows"]) else { return }
        for index in draft.steps.indices where draw.drawBool(percent: 50) {
            guard var script = HandlerScript(draft.steps[index].spec.payload) else { continue }
            script.children = UInt32.random(in: 1...3, using: &draw)
            script.failures = draw.drawBool(percent: 40) ? 1 : script.failures
            draft.steps[index].spec.payload = script.payload
        }
    }

    /// Sometimes schedules a client that adds steps to the workflow. The client retries until the steps are added or
    /// definitely rejected.
    func scheduleWorkflowExtension(of id: TaskID, for operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt, for: "what clients add to a workflow")
        guard draw.drawBool(percent: plan.options["dynamic-workflows"]), draw.drawBool(percent: 50) else { return }
        let steps = (0..<Int.random(in: 1...3, using: &draw)).map { index in
            let length = max(1, UInt32(draw.drawLogUniform(in: 1...500)) * UInt32(plan.workPercent) / 100)
            let spec = TaskSpec(
                type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: length).payload,
                retry: RetryPolicy(maxRetries: 2, base: 100, maximum: 500))
            return WorkflowDraft.Step(ref: "more-\(index)", spec: spec, parents: index > 0 ? [index - 1] : [])
        }
        let node = Int.random(in: world.nodes.indices, using: &draw)
        submissions.workflows.recordRequestToAddSteps(refs: steps.map(\.ref), to: id)
        world.schedule(after: .milliseconds(Int64(draw.drawLogUniform(in: 1...3000)))) { [self] in
            extendWorkflow(id, with: WorkflowDraft(steps: steps), at: node, attempt: 0)
        }
    }

    private func extendWorkflow(_ id: TaskID, with addedSteps: WorkflowDraft, at node: Int, attempt: Int) {
        let node = node % world.nodes.count
        guard attempt < Self.maxAttempts else { return }
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in
                extendWorkflow(id, with: addedSteps, at: node + 1, attempt: attempt + 1)
            }
        }
        guard isReachable(node) else { return retry() }
        callService("an extension of the workflow \(id)", at: node) {
            await $0.captureResult { try await $0.workflows.extendWorkflow(id, with: addedSteps) }
        } _: { [self] outcome in
            switch outcome {
            case .success(.accepted(let ids)):
                eventLog.record(world.now, "node \(node) adds \(ids) to the workflow \(id)")
                let addition = Observations.Addition(
                    workflow: id, refs: addedSteps.steps.map(\.ref), ids: ids, task: id)
                submissions.workflows.recordAddedSteps(addition)
                report(.added(addition))
            // The steps already exist, or the workflow has finished or is full.
            case .success(.refConflict), .success(.closed), .success(.tooLarge), .success(.cycle): break
            case .success(.rejected), .success(.unknownTaskTypes), .failure, nil: retry()
            }
        }
    }
}
