import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs that forward client requests to the owners of tasks.
extension Call {
    /// Returns a task's record, once the task has finished or the requested wait has elapsed.
    static var lookup: Call<LookupRequest, LookupReply> {
        .init(.lookup, from: .members, .lookupRequest, .lookupReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.lookUpTask(
                request.id, waitingUpTo: min(max(request.wait, .zero), .seconds(Limits.waitSeconds))
            ) { response in
                guard case .found(let record) = response else { return reply(response) }
                queue.onLoop { $0.loadPayload(of: record) { reply($0.map { .found($0) } ?? .unsettled) } }
            }
        }
    }

    static var list: Call<ListRequest, ListReply> {
        .init(.list, from: .members, .listRequest, .listReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.listTasks(request, reply)
        }
    }

    /// Returns the matching dead letters, grouped by similarity.
    static var deadLetterGroups: Call<ListRequest, DeadLetterGroupsReply> {
        .init(.deadLetterGroups, from: .members, .listRequest, .deadLetterGroupsReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.collectDeadLetterGroups(matching: request, reply: reply)
        }
    }

    /// Returns a task's history and the reason why the task is waiting. The reply is nil if the node does not own the
    /// task, or cannot confirm the task's state yet.
    static var inspect: Call<TaskID, TaskInspection?> {
        .init(.inspect, from: .members, .taskID, .taskInspection, deferredBy: \.queue) { queue, id, _, reply in
            let found = queue.inspectTask(id)
            guard let inspection = found, case .keyLimited = inspection.cause else { return reply(.some(found)) }
            queue.startTask { queue in
                var resolved = inspection
                resolved.cause = await queue.resolveKeyLimitCause(of: inspection.record)
                reply(.some(resolved))
            }
        }
    }

    static var cancel: Call<TaskID, CancelReply> {
        .init(.cancel, from: .members, .taskID, .cancelReply, deferredBy: \.queue) { queue, id, _, reply in
            queue.cancel(id) { response in
                queue.onLoop {
                    $0.loadPayload(of: response.record) { reply(CancelReply(decision: response.decision, record: $0)) }
                }
            }
        }
    }

    /// Cancels all unfinished tasks that match a filter.
    static var cancelAll: Call<CancelAllRequest, CancelAllReply> {
        .init(.cancelAll, from: .members, .cancelAllRequest, .cancelAllReply, deferredBy: \.queue) {
            queue, request, _, reply in
            BulkCancellation.start(request, on: queue, reply)
        }
    }

    static var changeTask: Call<TaskChangeRequest, TaskChangeReply> {
        .init(.changeTask, from: .members, .taskChangeRequest, .taskChangeReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.applyTaskChange(request) { response in
                queue.onLoop {
                    $0.loadPayload(of: response.record) {
                        reply(TaskChangeReply(decision: response.decision, record: $0))
                    }
                }
            }
        }
    }

    static var changeDeadLetters: Call<DeadLetterChangeRequest, DeadLetterChangeReply> {
        .init(.changeDeadLetters, from: .members, .deadLetterChangeRequest, .deadLetterChangeReply, deferredBy: \.queue)
        {
            queue, request, _, reply in
            BulkDeadLetterChange.start(request, on: queue, reply)
        }
    }

    // MARK: Submission (tasks may be accepted even if no reply arrives)

    /// Forwards tasks that the caller cannot accept itself.
    static var forward: Call<ForwardRequest, ForwardReply> {
        .init(.forward, from: .members, .forwardRequest, .forwardReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.acceptForwardedTasks(request.specs, ids: request.ids, reply: reply)
        }
    }

    /// Adds tasks to a workflow.
    static var extendWorkflow: Call<WorkflowExtensionRequest, ExtensionDecision> {
        .init(.extendWorkflow, from: .members, .extensionRequest, .extensionDecision, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.extendWorkflow(request, reply)
        }
    }

    // MARK: Workflows and dependencies

    /// Returns the records of a workflow and its tasks. The reply is nil if the node does not own the workflow, or
    /// cannot confirm that it is still the owner.
    static var workflow: Call<TaskID, [TaskRecord]?> {
        .init(.workflow, from: .members, .taskID, .workflow, by: \.queue) { queue, id, _ in queue.workflowRecords(id) }
    }

    /// Returns the states of tasks that the caller's tasks depend on. The caller later receives `parentsFinished` for
    /// those that are still unfinished.
    static var parentStates: Call<[TaskID], [ParentReply]> {
        .init(.parentStates, from: .members, .parents, .parentReplies, by: \.queue) { queue, parents, caller in
            queue.parents.lookUpParents(parents, for: caller.name, on: queue)
        }
    }

    /// Keeps the results of tasks, and returns the tasks that the receiver does not have.
    static var keepResults: Call<[TaskID], [TaskID]> {
        .init(.keepResults, from: .members, .parents, .parents, by: \.queue) { queue, parents, _ in
            queue.owner.keepResults(of: parents, timestamp: queue.maintenance.wallClock)
        }
    }

    static var parentsFinished: Call<[ParentUpdate], Void> {
        .init(.parentsFinished, from: .members, .parentUpdates, .none, by: \.queue) { queue, updates, _ in
            queue.parents.applyParentOutcomes(updates, on: queue)
        }
    }
}

extension Call<KeyedRequest, KeyedReply> {
    /// Submits tasks that have idempotency, ordering or deduplication keys to the node that owns those keys.
    static let submitKeyed = Call(.submitKeyed, from: .members, .keyedRequest, .keyedReply, deferredBy: \.queue) {
        queue, request, _, reply in
        queue.acceptKeyedTasks(request, reply: reply)
    }
}

/// A request for a task, with the maximum time to wait for the task to finish.
struct LookupRequest: Hashable, Sendable {
    var id: TaskID
    var wait: Duration
}

/// Forwarded tasks, with the IDs that they will have on the receiving node.
struct ForwardRequest: Hashable, Sendable {
    var ids: [TaskID]
    var specs: [TaskSpec]
}

extension Codec {
    static var lookupRequest: Codec<LookupRequest> {
        .record { try LookupRequest(id: $0.next(\.id, .taskID), wait: $0.next(\.wait, .duration)) }
    }

    static var forwardRequest: Codec<ForwardRequest> {
        .record {
            let request = try ForwardRequest(
                ids: $0.next(\.ids, .taskID.array(upTo: Limits.batchTasks, "ids")),
                specs: $0.next(\.specs, .taskSpec.array(upTo: Limits.batchTasks, "tasks")))
            try $0.require(request.ids.count == request.specs.count, "forwarded tasks")
            return request
        }
    }

    static var parentReplies: Codec<[ParentReply]> {
        Codec<ParentReply>({ $0.writeParentReply($1) }, { try $0.readParentReply() }).array(
            upTo: Limits.parentsPerPoll, "parent states")
    }
    static var parentUpdates: Codec<[ParentUpdate]> {
        Codec<ParentUpdate>({ $0.writeParentUpdate($1) }, { try $0.readParentUpdate() }).array(
            upTo: Limits.parentsPerPoll, "parent outcomes")
    }
    static var extensionDecision: Codec<ExtensionDecision> { .enumCase("decision") }
    static var parents: Codec<[TaskID]> { taskID.array(upTo: Limits.parentsPerPoll, "parents") }
    static var workflow: Codec<[TaskRecord]?> {
        .init({ $0.writeWorkflowRecords($1) }, { try $0.readWorkflowRecords() })
    }
    static var lookupReply: Codec<LookupReply> { .init({ $0.writeLookupReply($1) }, { try $0.readLookupReply() }) }
    static var cancelReply: Codec<CancelReply> { .init({ $0.writeCancelReply($1) }, { try $0.readCancelReply() }) }
    static var taskChangeRequest: Codec<TaskChangeRequest> {
        .init({ $0.writeTaskChangeRequest($1) }, { try $0.readTaskChangeRequest() })
    }
    static var forwardReply: Codec<ForwardReply> { .init({ $0.writeForwardReply($1) }, { try $0.readForwardReply() }) }
    static var keyedRequest: Codec<KeyedRequest> { .init({ $0.writeKeyedRequest($1) }, { try $0.readKeyedRequest() }) }
    static var keyedReply: Codec<KeyedReply> { .init({ $0.writeKeyedReply($1) }, { try $0.readKeyedReply() }) }
    static var extensionRequest: Codec<WorkflowExtensionRequest> {
        .init({ $0.writeWorkflowExtensionRequest($1) }, { try $0.readWorkflowExtensionRequest() })
    }
}
