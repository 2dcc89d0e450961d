import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Which steps of a workflow's groups have these refs.
struct GroupedStepsRequest: Hashable, Sendable {
    var workflow: TaskID
    var refs: [String]
}

struct ParentPageRequest: Hashable, Sendable {
    var task: TaskID
    var cursor: TaskID?
}

// What nodes ask each other about workflows. Nil: the node does not own it, or must not tell of it yet.
extension Call {
    static var groupedSteps: Call<GroupedStepsRequest, [TaskID?]?> {
        .init(.groupedSteps, from: .members, .groupedStepsRequest, .groupedSteps, by: \.queue) { queue, asked, _ in
            queue.mayVouch ? queue.owner.groupedSteps(asked.refs, of: asked.workflow) : nil
        }
    }

    static var pagedParents: Call<ParentPageRequest, ParentPage?> {
        .init(.pagedParents, from: .members, .parentPageRequest, .parentPage, by: \.queue) { queue, asked, _ in
            queue.mayVouch ? queue.owner.pagedParents(of: asked.task, after: asked.cursor) : nil
        }
    }

    /// Workflows that the node does not own, or must not tell of yet, are left out.
    static var standings: Call<[TaskID], [WorkflowStanding]> {
        .init(.standings, from: .members, .workflowIDs, .standings, laterBy: \.queue) { queue, ids, _, reply in
            queue.standings(of: ids, reply)
        }
    }
}

extension Codec {
    static var groupedStepsRequest: Codec<GroupedStepsRequest> {
        Codec<GroupedStepsRequest> { writer, value in
            writer.taskID(value.workflow)
            writer.array(value.refs) { $0.string($1) }
        } _: { reader in
            GroupedStepsRequest(
                workflow: try reader.taskID(),
                refs: try (0..<reader.count(upTo: Bound.refs.count, "refs")).map { _ in
                    try reader.string(upTo: Limits.nameBytes, "ref")
                })
        }
    }

    static var groupedSteps: Codec<[TaskID?]?> {
        Codec<[TaskID?]?> { writer, value in
            writer.optional(value) { $0.array($1) { $0.optional($1) { $0.taskID($1) } } }
        } _: { reader in
            guard try reader.bool() else { return nil }
            return try (0..<reader.count(upTo: Bound.refs.count, "steps")).map { _ in
                try reader.bool() ? reader.taskID() : nil
            }
        }
    }

    static var parentPageRequest: Codec<ParentPageRequest> {
        Codec<ParentPageRequest> { writer, value in
            writer.taskID(value.task)
            writer.optional(value.cursor) { $0.taskID($1) }
        } _: { reader in
            ParentPageRequest(task: try reader.taskID(), cursor: try reader.bool() ? reader.taskID() : nil)
        }
    }

    static var parentPage: Codec<ParentPage?> { .init({ $0.parentPage($1) }, { try $0.parentPage() }) }
    static var workflowIDs: Codec<[TaskID]> { .array(of: .taskID, upTo: Limits.standings, "workflows") }
    static var standings: Codec<[WorkflowStanding]> { .array(of: .standing, upTo: Limits.standings, "workflows") }

    static var standing: Codec<WorkflowStanding> {
        Codec<WorkflowStanding> { writer, value in
            writer.taskID(value.id)
            let steps = value.steps
            for count in [steps.completed, steps.running, steps.waiting, steps.failed, steps.cancelled] {
                writer.varint(UInt64(clamping: count))
            }
            writer.array(value.holds) { writer, hold in
                writer.uint8(hold.reason.rawValue)
                writer.taskID(hold.task)
                for text in [hold.name, hold.taskType, hold.queue, hold.text] { writer.string(text) }
            }
        } _: { reader in
            let id = try reader.taskID()
            var steps = StepCounts()
            for path in [\StepCounts.completed, \.running, \.waiting, \.failed, \.cancelled] {
                steps[keyPath: path] = Int(try reader.varint32("steps"))
            }
            let holds = try (0..<reader.count(upTo: Limits.workflowHolds, "holds")).map { _ in try reader.hold() }
            return WorkflowStanding(id: id, steps: steps, holds: holds)
        }
    }
}

extension ByteReader {
    fileprivate mutating func hold() throws(WireError) -> WorkflowHold {
        guard let reason = WorkflowHold.Reason(rawValue: try uint8()) else { throw .invalid("workflow wait reason") }
        return WorkflowHold(
            reason, task: try taskID(), name: try string(upTo: Limits.holdBytes, "name"),
            taskType: try string(upTo: Limits.holdBytes, "task type"),
            queue: try string(upTo: Limits.holdBytes, "queue"), text: try string(upTo: Limits.holdBytes, "text"))
    }
}

extension Limits {
    /// Workflows of one question.
    static let standings = 100
}

extension Bound {
    /// Refs of one question.
    static let refs = Bound(count: Limits.workflowTasks, bytes: 1 << 20)
}
