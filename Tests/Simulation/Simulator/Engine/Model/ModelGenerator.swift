import ApusPrimitives

/// Draws random tasks and workflows for the reference model.
struct ModelGenerator {
    static let signals = ["paid", "packed"]

    var random: SeededGenerator
    let model: ReferenceModel

    private func makeTask(_ kind: ModelTask.Kind) -> ModelTask {
        let number = model.nextSequenceNumber()
        return ModelTask("t\(number)", kind, payload: number)
    }

    mutating func drawNestedTask() -> ModelTask {
        makeTask(.nested(steps: Int.random(in: 1...3, using: &random), hasCompensation: random.drawBool(percent: 40)))
    }

    mutating func drawSingleTask() -> ModelTask {
        let task = random.drawBool(percent: 20) ? drawNestedTask() : makeTask(.work)
        if task.kind == .work {
            addRandomDelayOrExpiry(to: task, mayExpire: true)
        } else if random.drawBool(percent: 30) {
            task.expiry = .short(model.nextSequenceNumber())
        }
        if task.kind == .work, task.delay != .long, random.drawBool(percent: 50) {
            task.hasUniqueKey = true
            return task
        }
        if random.drawBool(percent: 40) { task.signal = Self.signals.randomElement(using: &random) }
        if random.drawBool(percent: 30), let parent = model.singles.randomElement(using: &random) {
            task.parents = [parent]
        }
        return task
    }

    private mutating func addRandomDelayOrExpiry(to task: ModelTask, mayExpire: Bool) {
        switch Int.random(in: 0..<10, using: &random) {
        case 0: task.delay = .long
        case 1, 2: task.delay = .short(model.nextSequenceNumber())
        case 3, 4: if mayExpire { task.expiry = .short(model.nextSequenceNumber()) }
        default: break
        }
    }

    /// Draws a random workflow.
    ///
    /// A workflow with a deadline gets no `.automatic` or `.nested` steps. Nodes run those steps without the test's
    /// worker, so after a retry they would race with a step that expires at the same moment.
    mutating func drawWorkflow() -> ModelWorkflow {
        let workflow = ModelWorkflow(
            "w\(model.nextSequenceNumber())", random.pickWeighted([(.stop, 4), (.continue, 1), (.pause, 1)]))
        let (hasDeadline, isSaga) = (random.drawBool(percent: 40), random.drawBool(percent: 60))
        var steps = hasDeadline || random.drawBool(percent: 40) ? [] : [makeTask(.automatic)]
        for _ in 0..<Int.random(in: 1...4, using: &random) {
            let kind: ModelTask.Kind = random.pickWeighted([(.work, 6), (.approval, 1), (.adder, 1)])
            let step = !hasDeadline && random.drawBool(percent: 20) ? drawNestedTask() : makeTask(kind)
            step.parents = steps.filter { _ in random.drawBool(percent: 50) }
            let mayExpire = hasDeadline && !steps.contains { $0.expiry.isShort || $0.hasResponseWindow }
            if step.kind == .approval { step.hasResponseWindow = mayExpire }
            if step.kind == .work { addRandomDelayOrExpiry(to: step, mayExpire: mayExpire) }
            if random.drawBool(percent: 12) { step.signal = Self.signals.randomElement(using: &random) }
            steps.append(step)
        }
        for step in steps { step.hasCompensation = isSaga && random.drawBool(percent: 60) }
        if random.drawBool(percent: 35) {
            let parents = [steps[0]] + steps.dropFirst().filter { _ in random.drawBool(percent: 50) }
            for _ in 0..<Int.random(in: 3...9, using: &random) {
                let member = makeTask(.work)
                (member.group, member.parents) = ("g", parents)
                steps.append(member)
            }
            steps.append(makeTask(.work))
            steps.last?.afterGroup = "g"
        }
        for step in steps { step.workflow = workflow }
        workflow.steps = steps
        return workflow
    }

    /// Draws the steps that an `adder` task adds to its workflow in one run. Each run uses the same step names with
    /// different payloads.
    mutating func drawSteps(addedBy adder: ModelTask) -> [ModelTask] {
        (0..<Int.random(in: 1...2, using: &random)).map { number in
            let step = ModelTask("\(adder.name)-\(number)", .work, payload: model.nextSequenceNumber())
            (step.addedBy, step.workflow) = (adder, adder.workflow)
            return step
        }
    }
}

extension ModelTask {
    static let shortSeconds = 4
    /// The defaults of the type `work`, which every such task must get.
    static let declaredDefaults = #"{"priority": 8, "timeout": 7200, "result_ttl": 7200}"#

    var queue: String { workflow == nil ? "singles" : "steps" }

    /// Returns the JSON with which a client submits the task.
    ///
    /// - Parameter parentReference: Returns the string by which `depends_on` refers to a parent.
    func submissionJSON(parentReference: (ModelTask) -> String = \.name) -> String {
        var fields = [#""queue": "\#(queue)", "metadata": {"name": "\#(name)"}"#, typeAndPayload]
        if workflow != nil { fields.append(#""ref": "\#(name)""#) }
        let dependencies =
            parents.map { #""\#(parentReference($0))""# } + (signal.map { [#"{"signal": "\#($0)"}"#] } ?? [])
        if !dependencies.isEmpty {
            fields.append(
                #""depends_on": [\#(dependencies.joined(separator: ","))], "on_dependency_failure": "cancel""#)
        }
        if delay != .none { fields.append(#""delay": \#(delay == .long ? 86_400 : Self.shortSeconds)"#) }
        if expiry != .none || hasResponseWindow { fields.append(#""expires_in": \#(Self.shortSeconds)"#) }
        if let group { fields.append(#""group": "\#(group)""#) }
        if let afterGroup { fields.append(#""after_group": "\#(afterGroup)""#) }
        if hasCompensation { fields.append(Self.compensation) }
        if hasUniqueKey { fields.append(#""unique": {"key": "k", "on_repeat": "replace"}"#) }
        if payload % 2 == 0 {
            fields.append(#""priority": null, "timeout": null, "result_ttl": null, "run_at": null, "expires_at": null"#)
            if dependencies.isEmpty { fields.append(#""on_dependency_failure": null"#) }
        }
        return "{" + fields.joined(separator: ", ") + "}"
    }

    private var typeAndPayload: String {
        switch kind {
        case .work, .adder, .compensation: return #""task_type": "work", "payload": \#(payload)"#
        case .automatic: return #""task_type": "\#(RunNumberHandler.type)""#
        case .approval: return #""task_type": "apus.wait""#
        case .nested(let count, let hasCompensation):
            let steps = (0..<count).map { number in
                let undo = hasCompensation && number == 0 ? ", " + Self.compensation : ""
                return
                    #"{"task_type": "work", "payload": 0, "queue": "nested", "ref": "\#(name).\#(number)", "metadata": {"name": "\#(name).\#(number)"}\#(undo)}"#
            }
            return
                #""task_type": "apus.workflow", "payload": {"name": "\#(name).flow", "chain": [\#(steps.joined(separator: ","))]}"#
        }
    }

    private static let compensation = #""compensate": {"task_type": "work", "queue": "undo", "payload": 0}"#
}
