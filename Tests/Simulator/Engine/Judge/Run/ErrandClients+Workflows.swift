import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Workflows with a group and a step that joins it. Some come in two parts; most have steps that break, and are mended.
extension ErrandClients {
    private static let group = "many"

    func submitWorkflow(_ number: Int) {
        let name = "\(Errand.queue) \(number)"
        var draft = draft(name)
        var more: [WorkflowDraft.Step] = []
        if draft.steps.contains(where: { $0.spec.group != nil }), random.chance(40) {
            draft.steps.append(WorkflowDraft.Step(ref: TaskSpec.gateRef, spec: TaskSpec(type: TaskSpec.waitType)))
            more = (0..<Int.random(in: 1...4, using: &random)).map { member("later\($0)", after: []) }
        }
        let candidates = draft.steps.indices.filter { !draft.steps[$0].spec.isWait }
        var broken: [String] = []
        for place in candidates.shuffled(using: &random).prefix(random.pick([(0, 2), (1, 6), (2, 2)])) {
            draft.steps[place].spec.payload = errand(.breaks).payload
            broken.append(draft.steps[place].ref)
        }
        sent.sentAt[name] = world.now
        call("the workflow \(name)") { [draft] in
            await $0.submit(draft)
        } _: { [self, draft, more, broken] submission in
            guard case .accepted(let tasks)? = submission, let root = tasks.first?.id else { return }
            sent.accepted += tasks.map(\.id)
            for (step, task) in zip(draft.steps, tasks.dropFirst()) where step.spec.isWait {
                if step.ref == TaskSpec.gateRef { extend(root, more, gate: task.id) } else { answer(task.id) }
            }
            if !broken.isEmpty { mend(root, broken, tries: 8) }
            if random.chance(10) { cancel(root, within: 10_000) }
        }
    }

    /// An `apus.workflow` task with a chain of two steps. Half of these tasks are cancelled, some of them at once.
    func submitNested(_ number: Int) {
        // Its workflow needs an idempotency key, and would wait a day for the capacity.
        guard plan.options["keyroom"] == 0 else { return }
        let steps = (0..<2).map { _ in
            let payload = String(decoding: errand(random.chance(15) ? .breaks : .completes).payload, as: UTF8.self)
            return
                #"{"task_type": "\#(SimulatedHandler.taskType)", "queue": "\#(Errand.queue)", "max_retries": 2, "payload": \#(payload)}"#
        }
        let workflow = #"{"name": "\#(Errand.queue) nested \#(number)", "chain": [\#(steps.joined(separator: ","))]}"#
        submit(TaskSpec(type: TaskSpec.nestedType, payload: Array(workflow.utf8), queue: Errand.queue)) { [self] id in
            if random.chance(50) { cancel(id, within: 1000) }
        }
    }

    private func draft(_ name: String) -> WorkflowDraft {
        var steps: [WorkflowDraft.Step] = []
        func some() -> [Int] { steps.indices.filter { _ in random.chance(60) } }
        for place in 0..<Int.random(in: 1...3, using: &random) { steps.append(step("s\(place)", after: some())) }
        if random.chance(15) {
            var spec = approval()
            spec.dependencies.onFailure = .cancel
            steps.append(WorkflowDraft.Step(ref: "approval", spec: spec, parents: [steps.count - 1]))
        }
        var last = [steps.count - 1]
        if random.chance(70) {
            let parents = some()
            steps += (0..<Int.random(in: 1...6, using: &random)).map { member("g\($0)", after: parents) }
            var join = step("join", after: random.chance(30) ? last : [])
            join.spec.join = TaskSpec.Join(
                group: Self.group, onFailure: random.pick([(.cancel, 3), (.fail, 1), (.run, 2)]),
                patience: random.chance(20) ? UInt64(random.logarithmic(100...8000)) : nil)
            steps.append(join)
            last = [steps.count - 1]
        }
        steps.append(step("last", after: last))
        let callbacks = WorkflowPlan.Occasion.allCases.filter { _ in random.chance(30) }
        let kind = Int.random(in: 0..<4, using: &random)
        var plan = WorkflowPlan(stopsOnFailure: kind > 1, callbacks: callbacks.map { .init($0, followUp()) })
        plan.pausesOnFailure = kind == 0
        let isTold = random.chance(self.plan.options["callbacks"])
        for place in steps.indices where isTold && random.chance(20) {
            steps[place].spec.callbackURL = "https://receiver.example/step/\(place)"
        }
        return WorkflowDraft(name: name, plan: plan, steps: steps)
    }

    private func step(_ ref: String, after parents: [Int]) -> WorkflowDraft.Step {
        var errand = errand()
        if random.chance(10) { errand.pauses = [pause()] }
        var spec = spec(errand)
        if !parents.isEmpty { spec.dependencies.onFailure = random.chance(85) ? .cancel : .run }
        if random.chance(5), let name = signal() { spec.depend(onSignal: name) }
        return WorkflowDraft.Step(
            ref: ref, spec: spec, parents: parents, compensation: random.chance(60) ? followUp() : nil)
    }

    private func member(_ ref: String, after parents: [Int]) -> WorkflowDraft.Step {
        var step = step(ref, after: parents)
        step.compensation = nil
        step.spec.group = Self.group
        return step
    }

    private func followUp() -> FollowUp {
        FollowUp(
            type: SimulatedHandler.taskType, payload: errand(random.chance(8) ? .breaks : .completes).payload,
            queue: Errand.queue)
    }

    /// The second part, and then the answer that says that it was the last.
    private func extend(_ root: TaskID, _ steps: [WorkflowDraft.Step], gate: TaskID) {
        call("more for \(root)", within: 3000) {
            await $0.result { try await $0.extend(root, with: WorkflowDraft(steps: steps)) }
        } _: { [self] outcome in
            if case .success(.accepted(let ids))? = outcome { sent.accepted += ids }
            answer(gate, within: 1000)
        }
    }

    /// Whether or not it has failed by then: one step at a time, and sometimes without a new payload.
    private func mend(_ root: TaskID, _ broken: [String], tries: Int) {
        guard tries > 0, !broken.isEmpty else { return }
        let refs = random.chance(80) ? Array(broken.shuffled(using: &random).prefix(1)) : []
        let payloads = refs.map { NewPayload(ref: $0, payload: errand().payload) }
        sent.workflows[root, default: .init()].mendsAsked += 1
        world.after(.milliseconds(300)) { [self] in
            call("the mending of \(root)", within: 8000) {
                await $0.result { try await $0.carryOut(.mend(payloads), for: root) }
            } _: { [self] outcome in
                guard case .success(.done)? = outcome else { return mend(root, broken, tries: tries - 1) }
                sent.workflows[root]?.mendsDone += 1
                mend(root, broken.filter { !refs.contains($0) }, tries: tries - 1)
            }
        }
    }

    func cancel(_ root: TaskID, within delay: Int) {
        sent.workflows[root, default: .init()].isCancelAsked = true
        call("the cancellation of \(root)", within: delay) {
            await $0.result { try await $0.cancel(root) }.map { _ in true }
        } _: { _ in
        }
    }
}
