import ApusPrimitives
import ApusTaskLedger
import ApusWire

// What clients want of tasks. Their owners answer.
extension Call {
    /// What the node knows of a task, once it has ended or the time is up.
    static var lookup: Call<LookupRequest, LookupReply> {
        .init(.lookup, from: .members, .lookupRequest, .lookupReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.lookup(request.id, wait: min(max(request.wait, .zero), .seconds(Limits.waitSeconds)), reply)
        }
    }

    static var list: Call<ListRequest, ListReply> {
        .init(.list, from: .members, .listRequest, .listReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.listTasks(request, reply)
        }
    }

    /// Dead letters, by what they have in common.
    static var deadLetterGroups: Call<ListRequest, DeadLetterGroupsReply> {
        .init(.groups, from: .members, .listRequest, .groupsReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.groupDeadLetters(request, reply)
        }
    }

    /// What happened to a task, and what it waits for; nil: the node does not own it, or must not tell yet.
    static var inspect: Call<TaskID, TaskInspection?> {
        .init(.inspect, from: .members, .taskID, .inspection, by: \.queue) { queue, id, _ in queue.inspect(id) }
    }

    static var cancel: Call<TaskID, CancelReply> {
        .init(.cancel, from: .members, .taskID, .cancelReply, deferredBy: \.queue) { queue, id, _, reply in
            queue.cancel(id, reply)
        }
    }

    /// All open tasks that fit.
    static var cancelAll: Call<CancelAllRequest, CancelAllReply> {
        .init(.cancelAll, from: .members, .cancelAllRequest, .cancelAllReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.cancelAll(request, reply)
        }
    }

    static var changeTask: Call<TaskChangeRequest, TaskChangeReply> {
        .init(.changeTask, from: .members, .taskChangeRequest, .taskChangeReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.handleTaskChange(request, reply)
        }
    }

    static var changeDeadLetters: Call<DeadLetterChangeRequest, DeadLetterChangeReply> {
        .init(.changeDeadLetters, from: .members, .deadLetterChangeRequest, .deadLetterChangeReply, deferredBy: \.queue)
        {
            queue, request, _, reply in
            queue.changeDeadLetters(request, reply)
        }
    }

    // MARK: New tasks. No reply: they may yet be accepted.

    /// Tasks that the asker has no room for.
    static var forward: Call<ForwardRequest, ForwardReply> {
        .init(.forward, from: .members, .forwardRequest, .forwardReply, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.handleForwardedTasks(request.specs, ids: request.ids, reply)
        }
    }

    /// Tasks with keys, for the home of the keys.
    static var submitKeyed: Call<KeyedRequest, KeyedReply> {
        .init(.keyed, from: .members, .keyedRequest, .keyedReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.handleKeyedSubmission(request, reply)
        }
    }

    /// More tasks for a workflow.
    static var extendWorkflow: Call<WorkflowExtensionRequest, ExtensionDecision> {
        .init(.extend, from: .members, .extensionRequest, .extensionDecision, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.extendWorkflow(request, reply)
        }
    }

    // MARK: Tasks that belong together

    /// A workflow's record and those of its tasks; nil: the node does not own it, or must not tell yet.
    static var workflow: Call<TaskID, [TaskRecord]?> {
        .init(.workflow, from: .members, .taskID, .workflow, by: \.queue) { queue, id, _ in queue.workflowRecords(id) }
    }

    /// Tasks that those of the asker wait for. `parentsEnded` tells it later of those that have not ended.
    static var parentStates: Call<[TaskID], [ParentReply]> {
        .init(.parents, from: .members, .parents, .parentReplies, by: \.queue) { queue, parents, caller in
            queue.lookUpParents(parents, for: caller.name)
        }
    }

    static var parentsFinished: Call<[ParentUpdate], Void> {
        .init(.parentsEnded, from: .members, .parentUpdates, .none, by: \.queue) { queue, updates, _ in
            queue.handleParentUpdates(updates)
        }
    }
}

/// A task, and how long its end may be waited for.
struct LookupRequest: Hashable, Sendable {
    var id: TaskID
    var wait: Duration
}

/// Tasks for a node to accept, and the ids that they are to have there.
struct ForwardRequest: Hashable, Sendable {
    var ids: [TaskID]
    var specs: [TaskSpec]
}

extension Codec {
    static var lookupRequest: Codec<LookupRequest> {
        .init(
            { writer, request in
                writer.writeTaskID(request.id)
                writer.writeDuration(request.wait)
            }, { LookupRequest(id: try $0.readTaskID(), wait: try $0.readDuration()) })
    }

    static var forwardRequest: Codec<ForwardRequest> {
        let ids = Codec.array(of: .taskID, upTo: Limits.batchTasks, "ids")
        let specs = Codec.array(of: .taskSpec, upTo: Limits.batchTasks, "tasks")
        return .init(
            { writer, request in
                ids.write(&writer, request.ids)
                specs.write(&writer, request.specs)
            },
            { reader in
                let request = ForwardRequest(ids: try ids.read(&reader), specs: try specs.read(&reader))
                guard request.ids.count == request.specs.count else { throw WireError.invalid("forwarded tasks") }
                return request
            })
    }

    static var parents: Codec<[TaskID]> { .array(of: .taskID, upTo: Limits.parentsPerPoll, "parents") }
    static var parentReplies: Codec<[ParentReply]> {
        .array(
            of: .init({ $0.writeParentReply($1) }, { try $0.readParentReply() }), upTo: Limits.parentsPerPoll, "answers"
        )
    }
    static var parentUpdates: Codec<[ParentUpdate]> {
        .array(
            of: .init({ $0.writeParentUpdate($1) }, { try $0.readParentUpdate() }), upTo: Limits.parentsPerPoll, "news")
    }
    static var taskSpec: Codec<TaskSpec> { .init({ $0.writeTaskSpec($1) }, { try $0.readTaskSpec() }) }
    static var listReply: Codec<ListReply> { .init({ $0.writeListReply($1) }, { try $0.readListReply() }) }
    static var groupsReply: Codec<DeadLetterGroupsReply> {
        .init({ $0.writeDeadLetterGroupsReply($1) }, { try $0.readDeadLetterGroupsReply() })
    }
    static var workflow: Codec<[TaskRecord]?> {
        .init({ $0.writeWorkflowRecords($1) }, { try $0.readWorkflowRecords() })
    }
    static var inspection: Codec<TaskInspection?> {
        .init({ $0.writeTaskInspection($1) }, { try $0.readTaskInspection() })
    }
    static var lookupReply: Codec<LookupReply> { .init({ $0.writeLookupReply($1) }, { try $0.readLookupReply() }) }
    static var listRequest: Codec<ListRequest> { .init({ $0.writeListRequest($1) }, { try $0.readListRequest() }) }
    static var cancelReply: Codec<CancelReply> { .init({ $0.writeCancelReply($1) }, { try $0.readCancelReply() }) }
    static var taskChangeRequest: Codec<TaskChangeRequest> {
        .init({ $0.writeTaskChangeRequest($1) }, { try $0.readTaskChangeRequest() })
    }
    static var taskChangeReply: Codec<TaskChangeReply> {
        .init({ $0.writeTaskChangeReply($1) }, { try $0.readTaskChangeReply() })
    }
    static var cancelAllRequest: Codec<CancelAllRequest> {
        .init({ $0.writeCancelAllRequest($1) }, { try $0.readCancelAllRequest() })
    }
    static var cancelAllReply: Codec<CancelAllReply> {
        .init({ $0.writeCancelAllReply($1) }, { try $0.readCancelAllReply() })
    }
    static var deadLetterChangeRequest: Codec<DeadLetterChangeRequest> {
        .init({ $0.writeDeadLetterChangeRequest($1) }, { try $0.readDeadLetterChangeRequest() })
    }
    static var deadLetterChangeReply: Codec<DeadLetterChangeReply> {
        .init({ $0.writeDeadLetterChangeReply($1) }, { try $0.readDeadLetterChangeReply() })
    }
    static var forwardReply: Codec<ForwardReply> { .init({ $0.writeForwardReply($1) }, { try $0.readForwardReply() }) }
    static var keyedRequest: Codec<KeyedRequest> { .init({ $0.writeKeyedRequest($1) }, { try $0.readKeyedRequest() }) }
    static var keyedReply: Codec<KeyedReply> { .init({ $0.writeKeyedReply($1) }, { try $0.readKeyedReply() }) }
    static var extensionRequest: Codec<WorkflowExtensionRequest> {
        .init({ $0.writeWorkflowExtensionRequest($1) }, { try $0.readWorkflowExtensionRequest() })
    }
    static var extensionDecision: Codec<ExtensionDecision> {
        .init({ $0.writeUInt8($1.rawValue) }, { try $0.readExtensionDecision() })
    }
}
