import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Workflow scenarios, typically with a group and a step that joins the group. Some workflows are submitted in two
/// parts. Most have steps that fail permanently, and are then retried.
extension ScenarioClients {
    private static let group = "many"

    func submitWorkflow(operationNumber number: Int) {
        let name = "\(ScenarioTask.queue) \(number)"
        var draft = makeWorkflowDraft(named: name)
        var more: [WorkflowDraft.Step] = []
        if draft.steps.contains(where: { $0.spec.group != nil }), random.drawBool(percent: 40) {
            draft.steps.append(WorkflowDraft.Step(ref: TaskSpec.gateRef, spec: TaskSpec(type: TaskSpec.waitType)))
            more = (0..<Int.random(in: 1...4, using: &random)).map {
                makeGroupMember(ref: "later\($0)", parentIndexes: [])
            }
        }
        let candidates = draft.steps.indices.filter { !draft.steps[$0].spec.kind.isCompletedExternally }
        var broken: [String] = []
        for index in candidates.shuffled(using: &random).prefix(random.pickWeighted([(0, 2), (1, 6), (2, 2)])) {
            draft.steps[index].spec.payload = makeScenarioTask(ending: .failsPermanently).payload
            broken.append(draft.steps[index].ref)
        }
        sent.sentAt[name] = world.now
        callRandomNode("the workflow \(name)") { [draft] in
            await $0.submission.submit(draft)
        } _: { [self, draft, more, broken] submission in
            guard case .accepted(let tasks)? = submission, let root = tasks.first?.id else { return }
            sent.accepted += tasks.map(\.id)
            for (step, task) in zip(draft.steps, tasks.dropFirst()) where step.spec.kind.isCompletedExternally {
                if step.ref == TaskSpec.gateRef {
                    extendWorkflow(root, with: more, thenCompleting: task.id)
                } else {
                    completeExternally(task.id)
                }
            }
            if !broken.isEmpty { retryWorkflow(root, failingStepRefs: broken, remainingTries: 8) }
            if random.drawBool(percent: 10) { cancelWorkflow(root, withinMilliseconds: 10_000) }
        }
    }

    /// Submits an `apus.workflow` task with a chain of two steps. Half of these tasks are cancelled, some of them
    /// immediately.
    func submitNestedWorkflow(operationNumber number: Int) {
        // Skip runs with a small limit on idempotency keys, because the nested workflow needs a key and could wait a
        // day for capacity.
        guard plan.options["key-bytes"] == 0 else { return }
        let steps = (0..<2).map { _ in
            let payload = String(
                decoding: makeScenarioTask(ending: random.drawBool(percent: 15) ? .failsPermanently : .completes)
                    .payload,
                as: UTF8.self)
            return
                #"{"task_type": "\#(SimulatedHandler.taskType)", "queue": "\#(ScenarioTask.queue)", "max_retries": 2, "payload": \#(payload)}"#
        }
        let workflow =
            #"{"name": "\#(ScenarioTask.queue) nested \#(number)", "chain": [\#(steps.joined(separator: ","))]}"#
        submit(TaskSpec(type: TaskSpec.nestedType, payload: Array(workflow.utf8), queue: ScenarioTask.queue)) {
            [self] id in
            if random.drawBool(percent: 50) { cancelWorkflow(id, withinMilliseconds: 1000) }
        }
    }

    private func makeWorkflowDraft(named name: String) -> WorkflowDraft {
        var steps: [WorkflowDraft.Step] = []
        func drawParents() -> [Int] { steps.indices.filter { _ in random.drawBool(percent: 60) } }
        for index in 0..<Int.random(in: 1...3, using: &random) {
            steps.append(makeStep(ref: "s\(index)", parentIndexes: drawParents()))
        }
        if random.drawBool(percent: 15) {
            var spec = makeApprovalSpec()
            spec.dependencies.onFailure = .cancel
            steps.append(WorkflowDraft.Step(ref: "approval", spec: spec, parents: [steps.count - 1]))
        }
        var last = [steps.count - 1]
        if random.drawBool(percent: 70) {
            let parents = drawParents()
            steps += (0..<Int.random(in: 1...6, using: &random)).map {
                makeGroupMember(ref: "g\($0)", parentIndexes: parents)
            }
            var join = makeStep(ref: "join", parentIndexes: random.drawBool(percent: 30) ? last : [])
            join.spec.join = TaskSpec.Join(
                group: Self.group, onFailure: random.pickWeighted([(.cancel, 3), (.fail, 1), (.run, 2)]),
                timeoutMilliseconds: random.drawBool(percent: 20) ? UInt64(random.drawLogUniform(in: 100...8000)) : nil)
            steps.append(join)
            last = [steps.count - 1]
        }
        steps.append(makeStep(ref: "last", parentIndexes: last))
        let callbacks = WorkflowPlan.Occasion.allCases.filter { _ in random.drawBool(percent: 30) }
        let kind = Int.random(in: 0..<4, using: &random)
        var plan = WorkflowPlan(stopsOnFailure: kind > 1, callbacks: callbacks.map { .init($0, makeFollowUp()) })
        plan.pausesOnFailure = kind == 0
        let hasCallbacks = random.drawBool(percent: self.plan.options["callbacks"])
        for index in steps.indices where hasCallbacks && random.drawBool(percent: 20) {
            steps[index].spec.callbackURL = "https://receiver.example/step/\(index)"
        }
        return WorkflowDraft(name: name, plan: plan, steps: steps)
    }

    private func makeStep(ref: String, parentIndexes parents: [Int]) -> WorkflowDraft.Step {
        var scenarioTask = makeScenarioTask()
        if random.drawBool(percent: 10) { scenarioTask.pauses = [drawSuspension()] }
        var spec = makeSpec(for: scenarioTask)
        if !parents.isEmpty { spec.dependencies.onFailure = random.drawBool(percent: 85) ? .cancel : .run }
        if random.drawBool(percent: 5), let name = scheduleSignal() { spec.addDependency(onSignal: name) }
        return WorkflowDraft.Step(
            ref: ref, spec: spec, parents: parents, compensation: random.drawBool(percent: 60) ? makeFollowUp() : nil)
    }

    private func makeGroupMember(ref: String, parentIndexes parents: [Int]) -> WorkflowDraft.Step {
        var step = makeStep(ref: ref, parentIndexes: parents)
        step.compensation = nil
        step.spec.group = Self.group
        return step
    }

    private func makeFollowUp() -> FollowUp {
        FollowUp(
            type: SimulatedHandler.taskType,
            payload: makeScenarioTask(ending: random.drawBool(percent: 8) ? .failsPermanently : .completes).payload,
            queue: ScenarioTask.queue)
    }

    /// Adds `steps` to a running workflow. Then completes the gate step `thenCompleting`, which signals to the workflow
    /// that no more steps will be added.
    private func extendWorkflow(_ root: TaskID, with steps: [WorkflowDraft.Step], thenCompleting: TaskID) {
        callRandomNode("an extension of \(root)", withinMilliseconds: 3000) {
            await $0.captureResult { try await $0.workflows.extendWorkflow(root, with: WorkflowDraft(steps: steps)) }
        } _: { [self] outcome in
            if case .success(.accepted(let ids))? = outcome { sent.accepted += ids }
            completeExternally(thenCompleting, withinMilliseconds: 1000)
        }
    }

    /// Retries a workflow repeatedly, whether or not it has failed yet. Most retries replace the payload of one failing
    /// step with a payload that succeeds.
    private func retryWorkflow(_ root: TaskID, failingStepRefs broken: [String], remainingTries: Int) {
        guard remainingTries > 0, !broken.isEmpty else { return }
        let refs = random.drawBool(percent: 80) ? Array(broken.shuffled(using: &random).prefix(1)) : []
        let payloads = refs.map { NewPayload(ref: $0, payload: makeScenarioTask().payload) }
        sent.workflows[root, default: .init()].retriesRequested += 1
        world.schedule(after: .milliseconds(300)) { [self] in
            callRandomNode("a retry of \(root)", withinMilliseconds: 8000) {
                await $0.captureResult { try await $0.tasks.applyChange(.retryWithPayloads(payloads), to: root) }
            } _: { [self] outcome in
                guard case .success(.applied)? = outcome else {
                    return retryWorkflow(root, failingStepRefs: broken, remainingTries: remainingTries - 1)
                }
                sent.workflows[root]?.retriesConfirmed += 1
                retryWorkflow(
                    root, failingStepRefs: broken.filter { !refs.contains($0) }, remainingTries: remainingTries - 1)
            }
        }
    }

    func cancelWorkflow(_ root: TaskID, withinMilliseconds delay: Int) {
        sent.workflows[root, default: .init()].isCancelRequested = true
        callRandomNode("the cancellation of \(root)", withinMilliseconds: delay) {
            await $0.captureResult { try await $0.tasks.cancel(root) }.map { _ in true }
        } _: { _ in
        }
    }
}
