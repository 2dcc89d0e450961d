import ApusPrimitives
import ApusTaskLedger
import ApusWire

// What clients want of tasks. Their owners answer.
extension Call {
    /// What the node knows of a task, once it has ended or the time is up.
    static var lookup: Call<LookupRequest, LookupReply> {
        .init(.lookup, from: .members, .lookupRequest, .lookupReply, laterBy: \.queue) { queue, request, _, reply in
            queue.lookup(request.id, wait: min(max(request.wait, .zero), .seconds(Limits.waitSeconds)), reply)
        }
    }

    static var list: Call<ListRequest, ListReply> {
        .init(.list, from: .members, .listRequest, .listReply, laterBy: \.queue) { queue, request, _, reply in
            queue.list(request, reply)
        }
    }

    /// Dead letters, by what they have in common.
    static var groups: Call<ListRequest, GroupsReply> {
        .init(.groups, from: .members, .listRequest, .groupsReply, laterBy: \.queue) { queue, request, _, reply in
            queue.groupLetters(request, reply)
        }
    }

    /// What happened to a task, and what it waits for; nil: the node does not own it, or must not tell yet.
    static var inspect: Call<TaskID, Inspection?> {
        .init(.inspect, from: .members, .taskID, .inspection, by: \.queue) { queue, id, _ in queue.inspect(id) }
    }

    static var cancel: Call<TaskID, CancelReply> {
        .init(.cancel, from: .members, .taskID, .cancelReply, laterBy: \.queue) { queue, id, _, reply in
            queue.cancel(id, reply)
        }
    }

    /// All open tasks that fit.
    static var recall: Call<CancelAllRequest, CancelAllReply> {
        .init(.recall, from: .members, .cancelAllRequest, .cancelAllReply, laterBy: \.queue) {
            queue, request, _, reply in
            queue.recall(request, reply)
        }
    }

    static var wish: Call<TaskChangeRequest, TaskChangeReply> {
        .init(.wish, from: .members, .taskChangeRequest, .taskChangeReply, laterBy: \.queue) {
            queue, request, _, reply in
            queue.carryOut(request, reply)
        }
    }

    static var sweep: Call<DeadLetterChangeRequest, DeadLetterChangeReply> {
        .init(.sweep, from: .members, .deadLetterChangeRequest, .deadLetterChangeReply, laterBy: \.queue) {
            queue, request, _, reply in
            queue.sweep(request, reply)
        }
    }

    // MARK: New tasks. No reply: they may yet be accepted.

    /// Tasks that the asker has no room for.
    static var forward: Call<ForwardRequest, ForwardReply> {
        .init(.forward, from: .members, .forwardRequest, .forwardReply, laterBy: \.queue) { queue, request, _, reply in
            queue.forwarded(request.specs, ids: request.ids, reply)
        }
    }

    /// Tasks with keys, for the home of the keys.
    static var keyed: Call<KeyedRequest, KeyedReply> {
        .init(.keyed, from: .members, .keyedRequest, .keyedReply, laterBy: \.queue) { queue, request, _, reply in
            queue.decide(request, reply)
        }
    }

    /// More tasks for a workflow.
    static var extend: Call<ExtensionRequest, ExtensionDecision> {
        .init(.extend, from: .members, .extensionRequest, .extensionDecision, laterBy: \.queue) {
            queue, request, _, reply in
            queue.extend(request, reply)
        }
    }

    // MARK: Tasks that belong together

    /// A workflow's record and those of its tasks; nil: the node does not own it, or must not tell yet.
    static var workflow: Call<TaskID, [TaskRecord]?> {
        .init(.workflow, from: .members, .taskID, .workflow, by: \.queue) { queue, id, _ in queue.workflow(id) }
    }

    /// Tasks that those of the asker wait for. `parentsEnded` tells it later of those that have not ended.
    static var parents: Call<[TaskID], [ParentAnswer]> {
        .init(.parents, from: .members, .parents, .parentAnswers, by: \.queue) { queue, parents, asker in
            queue.answer(after: parents, for: asker.name)
        }
    }

    static var parentsEnded: Call<[ParentNews], Void> {
        .init(.parentsEnded, from: .members, .parentNews, .none, by: \.queue) { queue, news, _ in queue.heard(news) }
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
                writer.taskID(request.id)
                writer.duration(request.wait)
            }, { LookupRequest(id: try $0.taskID(), wait: try $0.duration()) })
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

    static var parents: Codec<[TaskID]> { .array(of: .taskID, upTo: Limits.askedParents, "parents") }
    static var parentAnswers: Codec<[ParentAnswer]> {
        .array(of: .init({ $0.parentAnswer($1) }, { try $0.parentAnswer() }), upTo: Limits.askedParents, "answers")
    }
    static var parentNews: Codec<[ParentNews]> {
        .array(of: .init({ $0.parentNews($1) }, { try $0.parentNews() }), upTo: Limits.askedParents, "news")
    }
    static var taskSpec: Codec<TaskSpec> { .init({ $0.taskSpec($1) }, { try $0.taskSpec() }) }
    static var listReply: Codec<ListReply> { .init({ $0.listReply($1) }, { try $0.listReply() }) }
    static var groupsReply: Codec<GroupsReply> { .init({ $0.groupsReply($1) }, { try $0.groupsReply() }) }
    static var workflow: Codec<[TaskRecord]?> { .init({ $0.workflow($1) }, { try $0.workflow() }) }
    static var inspection: Codec<Inspection?> { .init({ $0.inspection($1) }, { try $0.inspection() }) }
    static var lookupReply: Codec<LookupReply> { .init({ $0.lookupReply($1) }, { try $0.lookupReply() }) }
    static var listRequest: Codec<ListRequest> { .init({ $0.listRequest($1) }, { try $0.listRequest() }) }
    static var cancelReply: Codec<CancelReply> { .init({ $0.cancelReply($1) }, { try $0.cancelReply() }) }
    static var taskChangeRequest: Codec<TaskChangeRequest> {
        .init({ $0.taskChangeRequest($1) }, { try $0.taskChangeRequest() })
    }
    static var taskChangeReply: Codec<TaskChangeReply> {
        .init({ $0.taskChangeReply($1) }, { try $0.taskChangeReply() })
    }
    static var cancelAllRequest: Codec<CancelAllRequest> {
        .init({ $0.cancelAllRequest($1) }, { try $0.cancelAllRequest() })
    }
    static var cancelAllReply: Codec<CancelAllReply> { .init({ $0.cancelAllReply($1) }, { try $0.cancelAllReply() }) }
    static var deadLetterChangeRequest: Codec<DeadLetterChangeRequest> {
        .init({ $0.deadLetterChangeRequest($1) }, { try $0.deadLetterChangeRequest() })
    }
    static var deadLetterChangeReply: Codec<DeadLetterChangeReply> {
        .init({ $0.deadLetterChangeReply($1) }, { try $0.deadLetterChangeReply() })
    }
    static var forwardReply: Codec<ForwardReply> { .init({ $0.forwardReply($1) }, { try $0.forwardReply() }) }
    static var keyedRequest: Codec<KeyedRequest> { .init({ $0.keyedRequest($1) }, { try $0.keyedRequest() }) }
    static var keyedReply: Codec<KeyedReply> { .init({ $0.keyedReply($1) }, { try $0.keyedReply() }) }
    static var extensionRequest: Codec<ExtensionRequest> {
        .init({ $0.extensionRequest($1) }, { try $0.extensionRequest() })
    }
    static var extensionDecision: Codec<ExtensionDecision> {
        .init({ $0.uint8($1.rawValue) }, { try $0.extensionDecision() })
    }
}
