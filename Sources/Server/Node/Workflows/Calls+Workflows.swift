import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// A request for the task IDs of workflow steps that belong to a group. `refs` lists the names of the steps.
struct GroupedStepsRequest: Hashable, Sendable {
    var workflow: TaskID
    var refs: [String]
}

struct ParentPageRequest: Hashable, Sendable {
    var task: TaskID
    var cursor: TaskID?
}

// RPCs about workflows. A nil reply means that the node does not own the workflow, or cannot confirm that it is still
// the owner.
extension Call {
    static var groupedSteps: Call<GroupedStepsRequest, [TaskID?]?> {
        .init(.groupedSteps, from: .members, .groupedStepsRequest, .groupedSteps, by: \.queue) { queue, request, _ in
            queue.isAuthoritative
                ? queue.owner.idsOfGroupedSteps(withRefs: request.refs, inWorkflow: request.workflow) : nil
        }
    }

    static var pagedParents: Call<ParentPageRequest, ParentPage?> {
        .init(.pagedParents, from: .members, .parentPageRequest, .parentPage, by: \.queue) { queue, request, _ in
            queue.isAuthoritative ? queue.owner.parentPage(of: request.task, after: request.cursor) : nil
        }
    }

    /// Returns the progress of workflows, omitting those that the node does not own or cannot confirm that it still
    /// owns.
    static var workflowProgress: Call<[TaskID], [WorkflowProgress]> {
        .init(.workflowProgress, from: .members, .workflowIDs, .workflowProgressList, deferredBy: \.queue) {
            queue, ids, _, reply in
            queue.workflowProgress(of: ids, reply)
        }
    }
}

extension Codec {
    static var groupedStepsRequest: Codec<GroupedStepsRequest> {
        Codec<GroupedStepsRequest> { writer, value in
            writer.writeTaskID(value.workflow)
            writer.writeArray(value.refs) { $0.writeString($1) }
        } _: { reader in
            GroupedStepsRequest(
                workflow: try reader.readTaskID(),
                refs: try (0..<reader.readCount(upTo: Bound.refs.count, "refs")).map { _ in
                    try reader.readString(upTo: Limits.nameBytes, "ref")
                })
        }
    }

    static var groupedSteps: Codec<[TaskID?]?> {
        Codec<[TaskID?]?> { writer, value in
            writer.writeOptional(value) { $0.writeArray($1) { $0.writeOptional($1) { $0.writeTaskID($1) } } }
        } _: { reader in
            guard try reader.readBool() else { return nil }
            return try (0..<reader.readCount(upTo: Bound.refs.count, "steps")).map { _ in
                try reader.readBool() ? reader.readTaskID() : nil
            }
        }
    }

    static var parentPageRequest: Codec<ParentPageRequest> {
        Codec<ParentPageRequest> { writer, value in
            writer.writeTaskID(value.task)
            writer.writeOptional(value.cursor) { $0.writeTaskID($1) }
        } _: { reader in
            ParentPageRequest(task: try reader.readTaskID(), cursor: try reader.readBool() ? reader.readTaskID() : nil)
        }
    }

    static var parentPage: Codec<ParentPage?> { .init({ $0.writeParentPage($1) }, { try $0.readParentPage() }) }
    static var workflowIDs: Codec<[TaskID]> {
        .array(of: .taskID, upTo: Limits.workflowsPerProgressRequest, fieldName: "workflows")
    }
    static var workflowProgressList: Codec<[WorkflowProgress]> {
        .array(of: .workflowProgress, upTo: Limits.workflowsPerProgressRequest, fieldName: "workflows")
    }

    static var workflowProgress: Codec<WorkflowProgress> {
        Codec<WorkflowProgress> { writer, value in
            writer.writeTaskID(value.id)
            let steps = value.steps
            for count in [steps.completed, steps.running, steps.waiting, steps.failed, steps.cancelled] {
                writer.writeVarint(UInt64(clamping: count))
            }
            writer.writeArray(value.blockers) { writer, blocker in
                writer.writeUInt8(blocker.reason.rawValue)
                writer.writeTaskID(blocker.task)
                for text in [blocker.name, blocker.taskType, blocker.queue, blocker.text] { writer.writeString(text) }
            }
        } _: { reader in
            let id = try reader.readTaskID()
            var steps = StepCounts()
            for path in [\StepCounts.completed, \.running, \.waiting, \.failed, \.cancelled] {
                steps[keyPath: path] = Int(try reader.readVarint32("steps"))
            }
            let blockers = try (0..<reader.readCount(upTo: Limits.workflowHolds, "holds")).map { _ in
                try reader.readWorkflowBlocker()
            }
            return WorkflowProgress(id: id, steps: steps, blockers: blockers)
        }
    }
}

extension ByteReader {
    fileprivate mutating func readWorkflowBlocker() throws(WireError) -> WorkflowBlocker {
        guard let reason = WorkflowBlocker.Reason(rawValue: try readUInt8()) else {
            throw .invalid("workflow wait reason")
        }
        return WorkflowBlocker(
            reason, task: try readTaskID(), name: try readString(upTo: Limits.workflowBlockerBytes, "name"),
            taskType: try readString(upTo: Limits.workflowBlockerBytes, "task type"),
            queue: try readString(upTo: Limits.workflowBlockerBytes, "queue"),
            text: try readString(upTo: Limits.workflowBlockerBytes, "text"))
    }
}

extension Limits {
    /// The maximum number of workflows in one progress request.
    static let workflowsPerProgressRequest = 100
}

extension Bound {
    /// The maximum count and total size of the step names (refs) in one request.
    static let refs = Bound(count: Limits.workflowTasks, bytes: 1 << 20)
}
