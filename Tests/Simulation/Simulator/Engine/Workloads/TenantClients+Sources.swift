import ApusPrimitives
import ApusTaskLedger

/// The requests that create tasks, one for each `TenantRequest.Source`.
extension TenantClients {
    /// A request's number, and the members of its task's JSON object.
    private typealias Draft = (number: Int, fields: String)

    func submitFromRandomSource(in burst: Burst) {
        switch Int.random(in: 0..<13, using: &random) {
        case 0..<4: submitTask(in: burst)
        case 4..<8: submitWorkflow(in: burst)
        case 8: submitNestedWorkflow(in: burst)
        case 9: runSchedule(in: burst)
        default: publishMessage(with: drawKey(for: .subscription, in: burst), in: burst)
        }
    }

    private func submitTask(dependingOn parent: String? = nil, in burst: Burst) {
        var (number, fields) = drawTask(from: parent == nil ? .plain : .dependent, in: burst)
        if let parent { fields += drawDependency(on: parent, in: burst) }
        if random.drawBool(percent: 50) { fields += #", "idempotency_key": "tenant \#(number)""# }
        submit([number], to: "/api/tasks", "{\(fields)}") { [self] id in
            if random.drawBool(percent: 30) { submitTask(dependingOn: id, in: burst) }
        }
    }

    private func submitWorkflow(in burst: Burst) {
        var steps = [drawTask(from: .step, in: burst)]
        if random.drawBool(percent: 30) { steps.append(drawTask(from: .step, in: burst)) }
        if random.drawBool(percent: 40) {
            let (number, fields) = drawTask(from: .dependentStep, in: burst)
            steps.append((number, fields + drawDependency(on: "s\(steps[0].number)", in: burst)))
        }
        submit(steps.map(\.number), to: "/api/workflows", drawWorkflow(of: steps, in: burst)) { [self] id in
            guard random.drawBool(percent: 40) else { return }
            let step = drawTask(from: .addedStep, in: burst)
            send("POST", "/api/workflows/\(id)/tasks", "{\(Self.tasksField([step]))}") { [self] _ in
                requests[step.number].acceptedAt = world.now
            }
        }
    }

    private func submitNestedWorkflow(in burst: Burst) {
        let steps = (0..<2).map { _ in drawTask(from: .nestedStep, in: burst) }
        let fields = #""task_type": "\#(TaskSpec.nestedType)", "queue": "\#(TenantRequest.queue)""#
        let workflow = drawWorkflow(of: steps, in: burst)
        submit(
            steps.map(\.number), to: "/api/tasks",
            #"{\#(fields), "fairness_key": "\#(burst.tenant)", "payload": \#(workflow)}"#)
    }

    private func runSchedule(in burst: Burst) {
        let name = Self.schedulePrefix + burst.tenant
        let overlap = random.pickWeighted([("skip", 2), ("queue", 1), ("replace", burst.isDisrupted ? 2 : 0)])
        // The `replace` policy cancels the runs of the schedule's earlier versions too.
        let fullName = name + (burst.isDisrupted ? "-disrupted" : "")
        clients.submissions.schedules.recordRequest(forScheduleNamed: fullName)
        let task = drawTask(from: .schedule, in: burst).fields
        send("PUT", "/api/schedules/\(fullName)", #"{"interval": 1, "overlap": "\#(overlap)", "task": {\#(task)}}"#)
        world.schedule(after: .seconds(4)) { [self] in deleteSchedules() }
    }

    private func publishMessage(with key: SharedKey?, in burst: Burst) {
        let topic = "tenant-" + (key?.name ?? "none")
        guard subscribedTopics.contains(topic) else {
            let task = drawOptions(for: key, tenant: "{{payload.tenant}}")
            return send("PUT", "/api/subscriptions/\(topic)", #"{"topic": "\#(topic)", "task": {\#(task)}}"#) {
                [self] _ in
                subscribedTopics.insert(topic)
                publishMessage(with: key, in: burst)
            }
        }
        let (number, payload) = recordRequest(from: .subscription, key: key, in: burst)
        submit([number], to: "/api/topics/\(topic)", "{\(payload)}")
    }

    private func submit(
        _ numbers: [Int], to path: String, _ body: String, onAccepted: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        send("POST", path, body) { [self] response in
            for number in numbers { requests[number].acceptedAt = world.now }
            guard let id = response["id"] else { return }
            if requests[numbers[0]].isDisrupted { disrupt((path == "/api/tasks" ? path : "/api/workflows") + "/\(id)") }
            onAccepted(id)
        }
    }

    // MARK: Request bodies

    private func drawKey(for source: TenantRequest.Source, in burst: Burst) -> SharedKey? {
        let policy =
            random.drawBool(percent: 85) ? burst.policy : SharedKey.Policy.allCases.randomElement(using: &random)
        let key = policy.map { SharedKey(policy: $0, isDisrupted: burst.isDisrupted) }
        return key?.mergesPayloads == true && !source.canMergePayloads ? nil : key
    }

    private func drawTask(from source: TenantRequest.Source, in burst: Burst) -> Draft {
        let key = drawKey(for: source, in: burst)
        var (number, fields) = recordRequest(from: source, key: key, in: burst)
        fields += ", " + drawOptions(for: key, tenant: random.drawBool(percent: 90) ? burst.tenant : nil)
        if burst.isDisrupted, random.drawBool(percent: 25) {
            fields += #", "expires_in": \#(Double(random.drawLogUniform(in: 50...3000)) / 1000)"#
        } else if source != .schedule, random.drawBool(percent: key?.mergesPayloads == true ? 50 : 10) {
            fields += #", "delay": \#(Double(random.drawLogUniform(in: 50...1500)) / 1000)"#
        }
        return (number, fields)
    }

    /// Records a new request, and returns its `payload` field.
    private func recordRequest(from source: TenantRequest.Source, key: SharedKey?, in burst: Burst) -> Draft {
        var task = ScenarioTask(number: requests.count, milliseconds: 2 * UInt32(random.drawLogUniform(in: 5...400)))
        (task.tenant, task.sharedKey) = (burst.tenant, key)
        if random.drawBool(percent: 15) { task.failingAttempts = 1 }
        if random.drawBool(percent: 5) { task.pauses = [ScenarioTask.Pause(delay: 300)] }
        if burst.isDisrupted {
            task.end = random.pickWeighted([(.completes, 7), (.failsRetryably, 1), (.failsPermanently, 2)])
        }
        requests.append(TenantRequest(source: source, key: key, isDisrupted: burst.isDisrupted, sentAt: world.now))
        return (task.number, #""payload": \#(String(decoding: task.payload, as: UTF8.self))"#)
    }

    private func drawOptions(for key: SharedKey?, tenant: String?) -> String {
        // A deduplication key applies within one task type.
        let isForWorker =
            if let policy = key?.policy, policy != .ordered {
                (clients.plan.seed &+ UInt64(policy.rawValue.count)).isMultiple(of: 3)
            } else {
                random.drawBool(percent: 30)
            }
        let type =
            isForWorker && clients.plan.options["workers"] > 0 ? SimulatedWorkers.taskType : SimulatedHandler.taskType
        let fields: [String?] = [
            #""task_type": "\#(type)", "queue": "\#(TenantRequest.queue)""#,
            #""max_retries": 2, "retry": {"backoff": "fixed", "base": 0.1}"#,
            tenant.map { #""fairness_key": "\#($0)""# }, key?.jsonField,
        ]
        return fields.compactMap(\.self).joined(separator: ", ")
    }

    private func drawDependency(on parent: String, in burst: Burst) -> String {
        let policy = burst.isDisrupted && random.drawBool(percent: 50) ? "cancel" : "run"
        return #", "depends_on": ["\#(parent)"], "on_dependency_failure": "\#(policy)""#
    }

    private func drawWorkflow(of steps: [Draft], in burst: Burst) -> String {
        let policy = burst.isDisrupted && random.drawBool(percent: 50) ? "stop" : "continue"
        return #"{"on_task_failure": "\#(policy)", \#(Self.tasksField(steps))}"#
    }

    private static func tasksField(_ steps: [Draft]) -> String {
        #""tasks": ["# + steps.map { #"{"ref": "s\#($0.number)", \#($0.fields)}"# }.joined(separator: ", ") + "]"
    }
}
