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
        .record {
            try .init(
                workflow: $0.next(\.workflow, .taskID),
                refs: $0.next(\.refs, .string("ref").array(upTo: Bound.refs.count, "refs")))
        }
    }

    static var groupedSteps: Codec<[TaskID?]?> {
        taskID.optional.array(upTo: Bound.refs.count, "steps").optional
    }

    static var parentPageRequest: Codec<ParentPageRequest> {
        .record { try .init(task: $0.next(\.task, .taskID), cursor: $0.next(\.cursor, .taskID.optional)) }
    }

    static var parentPage: Codec<ParentPage?> { .init({ $0.writeParentPage($1) }, { try $0.readParentPage() }) }
    static var workflowIDs: Codec<[TaskID]> {
        taskID.array(upTo: Limits.workflowsPerProgressRequest, "workflows")
    }
    static var workflowProgressList: Codec<[WorkflowProgress]> {
        workflowProgress.array(upTo: Limits.workflowsPerProgressRequest, "workflows")
    }

    private static var workflowProgress: Codec<WorkflowProgress> {
        .record {
            try WorkflowProgress(
                id: $0.next(\.id, .taskID), steps: $0.next(\.steps, .stepCounts),
                blockers: $0.next(\.blockers, .workflowBlocker.array(upTo: Limits.workflowHolds, "blockers")))
        }
    }

    private static var stepCounts: Codec<StepCounts> {
        .record {
            var steps = StepCounts()
            for path in [\StepCounts.completed, \.running, \.waiting, \.failed, \.cancelled] {
                steps[keyPath: path] = try $0.next({ $0[keyPath: path] }, .count("steps"))
            }
            return steps
        }
    }

    private static var workflowBlocker: Codec<WorkflowBlocker> {
        let text = string(upTo: Limits.workflowBlockerBytes, "description of a blocker")
        return .record {
            try WorkflowBlocker(
                $0.next(\.reason, .enumCase("workflow wait reason")), task: $0.next(\.task, .taskID),
                name: $0.next(\.name, text), taskType: $0.next(\.taskType, text), queue: $0.next(\.queue, text),
                text: $0.next(\.text, text))
        }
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
