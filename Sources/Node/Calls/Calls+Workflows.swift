import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

// What nodes ask each other for a list of workflows.
extension Call {
    /// Workflows that the node does not own, or must not tell of yet, are left out.
    static var standings: Call<[TaskID], [WorkflowStanding]> {
        .init(.standings, from: .members, .workflowIDs, .standings, laterBy: \.queue) { queue, ids, _, reply in
            queue.standings(of: ids, reply)
        }
    }
}

extension Codec {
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
        guard let reason = WorkflowHold.Reason(rawValue: try uint8()) else { throw .invalid("reason of a hold") }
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
