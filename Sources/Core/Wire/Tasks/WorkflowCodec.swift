public import ApusPrimitives
public import ApusTaskLedger

// Encodes the roles of tasks in workflows, and the workflow messages.

/// A request to add steps to a workflow.
public struct WorkflowExtensionRequest: Hashable, Sendable {
    public var workflow: TaskID
    /// The ID of each task in `specs`.
    public var ids: [TaskID]
    public var specs: [TaskSpec]
    /// Whether this request is the last of several that add steps to the workflow. See `TaskOwner.extendWorkflow`.
    public var isLastPart = false
    /// Whether the sender has verified that a running task needs the steps (see `TaskSpec.isContinuation`).
    public var isContinuation = false

    public init(workflow: TaskID, ids: [TaskID], specs: [TaskSpec]) {
        self.workflow = workflow
        self.ids = ids
        self.specs = specs
    }
}

extension ByteWriter {
    private mutating func writeFollowUp(_ value: FollowUp) {
        writeString(value.type)
        writeByteString(value.payload)
        writeString(value.queue)
        writePriority(value.priority)
        writeRetryPolicy(value.retry)
        writeVarint(UInt64(value.timeout))
        writeField(1, value.delivery, unlessEqualTo: .atLeastOnce) { $0.writeUInt8($1.rawValue) }
        writeField(2, value.resultTTL) { $0.writeVarint($1) }
        writeField(3, value.fairnessKey) { $0.writeString($1) }
        writeField(4, value.orderingKey) { $0.writeString($1) }
        writeEndOfFields()
    }

    mutating func writeWorkflowPart(_ value: WorkflowPart) {
        writeTaskID(value.workflow)
        writeString(value.ref)
        switch value.role {
        case .root(let plan):
            writeUInt8(1)
            writeBool(plan.stopsOnFailure)
            writeArray(plan.callbacks) { writer, callback in
                writer.writeUInt8(callback.occasion.rawValue)
                writer.writeFollowUp(callback.followUp)
            }
        case .step: writeUInt8(2)
        case .compensation(let step):
            writeUInt8(3)
            writeTaskID(step)
        case .callback(let occasion):
            writeUInt8(4)
            writeUInt8(occasion.rawValue)
        }
        writeOptional(value.compensation) { $0.writeFollowUp($1) }
    }

    public mutating func writeWorkflowExtensionRequest(_ value: WorkflowExtensionRequest) {
        writeTaskID(value.workflow)
        writeArray(value.ids) { $0.writeTaskID($1) }
        writeArray(value.specs) { $0.writeTaskSpec($1) }
        writeField(1, value.isLastPart, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(2, value.isContinuation, unlessEqualTo: false) { $0.writeBool($1) }
    }

    /// Writes the task records of a workflow and of its tasks as an optional array. Nil means that the records are
    /// unavailable.
    public mutating func writeWorkflowRecords(_ records: [TaskRecord]?) {
        writeOptional(records) { $0.writeArray($1) { $0.writeTaskRecord($1) } }
    }
}

extension ByteReader {
    private mutating func readFollowUp() throws(WireError) -> FollowUp {
        var followUp = FollowUp(
            type: try readTaskType(), payload: try readByteString(upTo: Limits.payloadBytes, "payload"),
            queue: try readTaskQueueName(),
            priority: try readPriority(), retry: try readRetryPolicy(), timeout: try readTimeoutMilliseconds())
        try readFields { reader, number throws(WireError) in
            switch number {
            case 1: followUp.delivery = try reader.readDeliveryGuarantee()
            case 2: followUp.resultTTL = try reader.readPeriodMilliseconds("result TTL")
            case 3: followUp.fairnessKey = try reader.readFairnessKey()
            case 4: followUp.orderingKey = try reader.readKey("ordering key")
            default: return false
            }
            return true
        }
        return followUp
    }

    private mutating func readCallbackOccasion() throws(WireError) -> WorkflowPlan.Occasion {
        guard let occasion = WorkflowPlan.Occasion(rawValue: try readUInt8()) else {
            throw .invalid("trigger of a callback")
        }
        return occasion
    }

    mutating func readWorkflowPart() throws(WireError) -> WorkflowPart {
        let workflow = try readTaskID()
        let ref = try readString(upTo: Limits.readableRefBytes, "ref")
        let role: WorkflowPart.Role
        switch try readUInt8() {
        case 1:
            role = .root(
                WorkflowPlan(
                    stopsOnFailure: try readBool(),
                    callbacks: try readArray(upTo: WorkflowPlan.Occasion.allCases.count, "callbacks") {
                        reader throws(WireError) in
                        WorkflowPlan.Callback(try reader.readCallbackOccasion(), try reader.readFollowUp())
                    }))
        case 2: role = .step
        case 3: role = .compensation(try readTaskID())
        case 4: role = .callback(try readCallbackOccasion())
        default: throw .invalid("role in a workflow")
        }
        return WorkflowPart(
            workflow: workflow, ref: ref, role: role,
            compensation: try readOptional { reader throws(WireError) in try reader.readFollowUp() })
    }

    /// Reads a batch of newly accepted steps that all belong to one workflow. The first element may instead be the task
    /// that represents the workflow itself.
    mutating func readWorkflowAcceptances() throws(WireError) -> [Acceptance] {
        let all = try readArray(upTo: Limits.readableWorkflowTasks, "tasks of a workflow") { reader throws(WireError) in
            try reader.readAcceptance()
        }
        guard let first = all.first, let workflow = first.spec.workflow?.workflow,
            first.spec.workflow?.isStep == true || first.spec.kind == .workflow && first.id == workflow,
            all.allSatisfy({ $0.spec.workflow?.workflow == workflow }),
            all.dropFirst().allSatisfy({ $0.spec.workflow?.isStep == true })
        else { throw .invalid("tasks of a workflow") }
        return all
    }

    public mutating func readWorkflowExtensionRequest() throws(WireError) -> WorkflowExtensionRequest {
        var request = WorkflowExtensionRequest(
            workflow: try readTaskID(),
            ids: try readTaskIDs(upTo: Limits.workflowTasks, "ids"),
            specs: try readTaskSpecs(upTo: Limits.workflowTasks, "tasks of a workflow"))
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: request.isLastPart = try reader.readBool()
            case 2: request.isContinuation = try reader.readBool()
            default: return false
            }
            return true
        }
        let isWhole = request.specs.allSatisfy {
            $0.workflow?.workflow == request.workflow && $0.workflow?.isStep == true
        }
        guard request.ids.count == request.specs.count, isWhole else {
            throw .invalid("tasks of a workflow")
        }
        return request
    }

    mutating func readFinalStatus() throws(WireError) -> TaskStatus {
        guard let status = TaskStatus(rawValue: try readUInt8()), status.isFinal else { throw .invalid("final status") }
        return status
    }

    public mutating func readWorkflowRecords() throws(WireError) -> [TaskRecord]? {
        try readOptional { reader throws(WireError) in
            try reader.readTaskRecords(upTo: Limits.reportedWorkflowRecords, "tasks of a workflow")
        }
    }
}

extension Limits {
    /// The maximum number of task records in the report of one workflow. The limit covers the steps, their compensation
    /// (undo) tasks, the callbacks, and a sample of the steps in each step group.
    static let reportedWorkflowRecords = 2 * workflowTasks + 8 + workflowGroups * sampledStepsPerGroup
}
