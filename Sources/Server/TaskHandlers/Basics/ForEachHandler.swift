import ApusDigests
import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger

/// The `for_each` task type, which adds one task per item to its own workflow, with the item as the payload.
///
///     {"task_type": "email", "items": [...], "then": "gather"}
///
/// The items come from `items` or, if that is absent, from the result of the task's only dependency. That result must
/// be an array, or an object with an array in the field named by `from`. `then` adds one more task of the given type,
/// which waits for all the others and receives their results.
///
/// The new steps are named after this step: `split-0`, `split-1`, ..., `split-then`. A long name is shortened to fit
/// the suffix. The result is `{"added": [id, ...]}`.
///
/// The tasks form a group if `group` is set, or if there are too many for plain dependencies; that group is named after this
/// step. Smaller sets are grouped only if they do not fit among the workflow's ungrouped steps, because a nested workflow's
/// result omits grouped steps.
struct ForEachHandler: TaskHandler {
    let taskType = TaskSpec.forEachType

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard let workflow = attempt.workflow else {
            throw HandlerError(
                type: "not_in_workflow",
                message: "a \"for_each\" task must be submitted as a step of a workflow",
                isRetryable: false)
        }
        let fields = try Fields(
            try JSONParser.parse(attempt.payload), at: "payload",
            known: ["task_type", "items", "from", "then", "group"])
        guard let type = try fields.string("task_type") else {
            throw fields.fieldError("task_type", "is required; set it to the type of the tasks to create")
        }
        let items = try await loadItemsToIterate(from: fields, attempt: attempt)
        let tasks = items.enumerated().map { index, item in
            ChildTask(
                ref: Self.childStepName(suffix: "\(index)", parentStepName: workflow.ref), taskType: type,
                payload: item.bytes)
        }
        let then = try fields.string("then").map {
            ChildTask(
                ref: Self.childStepName(suffix: "then", parentStepName: workflow.ref), taskType: $0,
                payload: Array("null".utf8))
        }
        // Check all payloads before adding any task, because earlier batches would already be running when a later batch
        // failed.
        if let place = tasks.firstIndex(where: { $0.payload.count > Limits.payloadBytes }) {
            throw HandlerError.invalidPayload(
                "item \(place) is \(tasks[place].payload.count) bytes, which exceeds the payload limit of \(Limits.payloadBytes)"
            )
        }
        // The groups to try, where nil means none. The next is tried if the tasks do not fit.
        var groups: [String?] = [workflow.ref]
        if let chosen = try groupName(in: fields) {
            groups = [chosen]
        } else if then == nil || tasks.count <= Limits.dependencies {
            groups =
                tasks.count < Limits.workflowTasks
                ? [nil, Self.sharedGroup, workflow.ref] : [workflow.ref, Self.sharedGroup]
        }
        while true {
            do {
                let ids = try await add(
                    tasks, then: then, toGroup: groups.removeFirst(), of: workflow, attempt: attempt)
                return OrderedJSON.object([.init("added", .array(ids.map { .string("\($0)") }))]).bytes
            } catch let error as HandlerError where error.type == "added_tasks_refused" && !groups.isEmpty {
                continue
            } catch let error as HandlerError
                where error.type == "workflow_full" && attempt.number < Self.capacityWaits
            {
                // A full node must not use up the retries of an accepted workflow.
                throw AttemptSuspended(Suspension(delay: Self.capacityWaitMilliseconds))
            }
        }
    }

    private func add(
        _ tasks: [ChildTask], then: ChildTask?, toGroup group: String?, of workflow: WorkflowAccess,
        attempt: TaskAttempt
    ) async throws -> [TaskID] {
        var (tasks, then) = (tasks, then)
        for place in tasks.indices { tasks[place].group = group }
        // The shared group also has the tasks of other steps, so `then` lists its dependencies, as positions in one batch.
        if group == nil || group == Self.sharedGroup, var last = then {
            last.dependsOn = Array(tasks.indices)
            do throws(HandlerError) { return try await workflow.addChildTasks(tasks + [last]) } catch {
                guard error.type == "added_tasks_refused", group != nil else { throw error }
            }
            last.group = group
            return try await workflow.addChildTasks(tasks + [last])
        }
        guard let group else { return tasks.isEmpty ? [] : try await workflow.addChildTasks(tasks) }
        var ids: [TaskID] = []
        let batches = tasks.splitIntoBatches(
            within: Self.batchBound, byteSize: { $0.payload.count + Self.taskOverheadBytes })
        for batch in batches {
            ids += try await addBatch(Array(batch), to: workflow)
            attempt.reportProgress(
                Double(ids.count) / Double(tasks.count), "\(ids.count) of \(tasks.count) tasks added")
        }
        // Add the `then` task only after all batches. It waits for the tasks of the group, so if it were added earlier, it
        // could start before the later batches had joined the group.
        then?.afterGroup = group
        if let then { ids += try await addBatch([then], to: workflow) }
        return ids
    }

    /// The waits for capacity add up to an hour. They are limited, because the tasks may never fit.
    private static let capacityWaits: UInt32 = 720
    private static let capacityWaitMilliseconds: UInt64 = 5000
    /// The group that all `for_each` steps of a workflow share, because a workflow has only `Limits.workflowGroups`.
    private static let sharedGroup = "(for_each)"
    private static let batchBound = Bound(count: Limits.workflowTasks, bytes: Limits.workflowBytes)
    /// An upper bound on the size of a task without its payload, including names and keys.
    private static let taskOverheadBytes = 2048

    /// Adds a batch of tasks to the workflow. Retries while the owner is still busy with earlier batches, so that a
    /// temporary error does not fail the `for_each` attempt.
    private func addBatch(_ batch: [ChildTask], to workflow: WorkflowAccess) async throws -> [TaskID] {
        for pause in HandlerLimits.batchRetryDelays {
            do throws(HandlerError) {
                return try await workflow.addChildTasks(batch)
            } catch {
                guard error.isRetryable else { throw error }
            }
            try await Task.sleep(for: pause)
        }
        return try await workflow.addChildTasks(batch)
    }

    private func groupName(in fields: Fields) throws(HandlerError) -> String? {
        guard let name = try fields.string("group") else { return nil }
        guard (1...Limits.nameBytes).contains(name.utf8.count) else {
            throw fields.fieldError("group", "must be 1 to \(Limits.nameBytes) bytes long, got \(name.utf8.count)")
        }
        return name
    }

    /// Returns the deterministic name of a child step. A shortened name includes a digest, which keeps long names with
    /// a common prefix distinct.
    static func childStepName(suffix: String, parentStepName step: String) -> String {
        let whole = "\(step)-\(suffix)"
        guard whole.utf8.count > Limits.nameBytes else { return whole }
        let digest = SHA256.digest(of: Array(step.utf8)).prefix(4).map { String($0, radix: 16) }.joined()
        let tail = "~\(digest)-\(suffix)"
        var start = Substring(step)
        while start.utf8.count + tail.utf8.count > Limits.nameBytes { start.removeLast() }
        return start + tail
    }

    private func loadItemsToIterate(from fields: Fields, attempt: TaskAttempt) async throws -> [OrderedJSON] {
        let from = try fields.string("from")
        if let given = fields.value("items") {
            guard from == nil else { throw fields.fieldError("from", "cannot be combined with \"items\"") }
            return try arrayElements(of: given, errorLocation: "payload.items")
        }
        guard attempt.parents.count == 1, let parent = attempt.parents.first else {
            throw fields.fieldError(
                "items",
                "is required unless the task has exactly one dependency; this task has \(attempt.parents.count)")
        }
        guard let result = try await attempt.result(of: parent) else {
            throw HandlerError.invalidPayload("dependency \(parent.id) returned no result")
        }
        let value = try JSONParser.parse(result)
        guard let from else { return try arrayElements(of: value, errorLocation: "the result of task \(parent.id)") }
        guard case .object(let members) = value, let member = members.last(where: { $0.name == from }) else {
            throw HandlerError.invalidPayload("the result of task \(parent.id) has no field \"\(from)\"")
        }
        return try arrayElements(
            of: member.value, errorLocation: "field \"\(from)\" in the result of task \(parent.id)")
    }

    private func arrayElements(of value: OrderedJSON, errorLocation place: String) throws(HandlerError) -> [OrderedJSON]
    {
        guard case .array(let items) = value else {
            throw .invalidPayload("\(place) is \(value.kind), expected an array")
        }
        guard items.count <= Limits.groupedSteps else {
            throw .invalidPayload(
                """
                \(place) has \(items.count) items, but the groups of a workflow are limited to \
                \(Limits.groupedSteps) tasks in total
                """
            )
        }
        return items
    }
}
