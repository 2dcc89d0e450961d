public import ApusPrimitives
public import ApusTaskLedger

// What tasks are in their workflows.

/// More tasks for a workflow.
public struct ExtensionRequest: Hashable, Sendable {
    public var workflow: TaskID
    /// As many as there are tasks.
    public var ids: [TaskID]
    public var specs: [TaskSpec]
    /// See `TaskOwner.extendWorkflow`.
    public var isLastPart = false

    public init(workflow: TaskID, ids: [TaskID], specs: [TaskSpec]) {
        self.workflow = workflow
        self.ids = ids
        self.specs = specs
    }
}

extension ByteWriter {
    private mutating func followUp(_ value: FollowUp) {
        string(value.type)
        byteString(value.payload)
        string(value.queue)
        priority(value.priority)
        retryPolicy(value.retry)
        varint(UInt64(value.timeout))
        endFields()
    }

    mutating func workflowPart(_ value: WorkflowPart) {
        taskID(value.workflow)
        string(value.ref)
        switch value.role {
        case .root(let plan):
            uint8(1)
            bool(plan.stopsOnFailure)
            array(plan.callbacks) { writer, callback in
                writer.uint8(callback.occasion.rawValue)
                writer.followUp(callback.followUp)
            }
        case .step: uint8(2)
        case .compensation(let step):
            uint8(3)
            taskID(step)
        case .callback(let occasion):
            uint8(4)
            uint8(occasion.rawValue)
        }
        optional(value.compensation) { $0.followUp($1) }
    }

    public mutating func extensionRequest(_ value: ExtensionRequest) {
        taskID(value.workflow)
        array(value.ids) { $0.taskID($1) }
        array(value.specs) { $0.taskSpec($1) }
        field(1, value.isLastPart, unless: false) { $0.bool($1) }
    }

    /// A workflow, and its tasks.
    public mutating func workflow(_ records: [TaskRecord]?) {
        optional(records) { $0.array($1) { $0.taskRecord($1) } }
    }
}

extension ByteReader {
    private mutating func followUp() throws(WireError) -> FollowUp {
        let followUp = FollowUp(
            type: try taskType(), payload: try byteString(upTo: Limits.payloadBytes, "payload"), queue: try queue(),
            priority: try priority(), retry: try retryPolicy(), timeout: try timeout())
        try skipFields()
        return followUp
    }

    private mutating func occasion() throws(WireError) -> WorkflowPlan.Occasion {
        guard let occasion = WorkflowPlan.Occasion(rawValue: try uint8()) else { throw .invalid("occasion") }
        return occasion
    }

    mutating func workflowPart() throws(WireError) -> WorkflowPart {
        let workflow = try taskID()
        let ref = try string(upTo: Limits.readableRefBytes, "ref")
        let role: WorkflowPart.Role
        switch try uint8() {
        case 1:
            role = .root(
                WorkflowPlan(
                    stopsOnFailure: try bool(),
                    callbacks: try array(upTo: WorkflowPlan.Occasion.allCases.count, "callbacks") {
                        reader throws(WireError) in
                        WorkflowPlan.Callback(try reader.occasion(), try reader.followUp())
                    }))
        case 2: role = .step
        case 3: role = .compensation(try taskID())
        case 4: role = .callback(try occasion())
        default: throw .invalid("role in a workflow")
        }
        return WorkflowPart(
            workflow: workflow, ref: ref, role: role,
            compensation: try optional { reader throws(WireError) in try reader.followUp() })
    }

    /// Tasks of one workflow, and itself before them, perhaps.
    mutating func acceptedTogether() throws(WireError) -> [Acceptance] {
        let all = try array(upTo: Limits.readableWorkflowTasks, "tasks of a workflow") { reader throws(WireError) in
            try reader.acceptance()
        }
        guard let first = all.first, let workflow = first.spec.workflow?.workflow,
            first.spec.workflow?.isStep == true || first.spec.isWorkflow && first.id == workflow,
            all.allSatisfy({ $0.spec.workflow?.workflow == workflow }),
            all.dropFirst().allSatisfy({ $0.spec.workflow?.isStep == true })
        else { throw .invalid("tasks of a workflow") }
        return all
    }

    public mutating func extensionRequest() throws(WireError) -> ExtensionRequest {
        var request = ExtensionRequest(
            workflow: try taskID(),
            ids: try array(upTo: Limits.workflowTasks, "ids") { reader throws(WireError) in try reader.taskID() },
            specs: try array(upTo: Limits.workflowTasks, "tasks of a workflow") { reader throws(WireError) in
                try reader.taskSpec()
            })
        try fields(isLast: true) { reader, number throws(WireError) in
            if number == 1 { request.isLastPart = try reader.bool() }
            return number == 1
        }
        let isWhole = request.specs.allSatisfy {
            $0.workflow?.workflow == request.workflow && $0.workflow?.isStep == true
        }
        guard request.ids.count == request.specs.count, isWhole else {
            throw .invalid("tasks of a workflow")
        }
        return request
    }

    public mutating func extensionDecision() throws(WireError) -> ExtensionDecision {
        guard let decision = ExtensionDecision(rawValue: try uint8()) else { throw .invalid("decision") }
        return decision
    }

    mutating func finalStatus() throws(WireError) -> TaskStatus {
        guard let status = TaskStatus(rawValue: try uint8()), status.isFinal else { throw .invalid("end") }
        return status
    }

    public mutating func workflow() throws(WireError) -> [TaskRecord]? {
        try optional { reader throws(WireError) in
            try reader.array(upTo: Limits.toldOfWorkflow, "tasks of a workflow") { reader throws(WireError) in
                try reader.taskRecord()
            }
        }
    }
}

extension Limits {
    /// Records that tell of one workflow: its steps, their compensations, its callbacks, and some steps of each group.
    static let toldOfWorkflow = 2 * workflowTasks + 8 + workflowGroups * toldOfGroup
}
