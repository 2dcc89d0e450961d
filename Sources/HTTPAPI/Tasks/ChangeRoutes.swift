import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let changes: [Route] = [
        Route(
            method: .patch, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .submit, patterns: .task,
            operation: Operation(
                id: "changeTask", summary: "Changes the priority, or the time, of a task that waits.",
                parameters: [.id], body: "Change",
                answers: [.init(status: 200, description: "The task as it is now.", schema: "Task")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .wrongState,
                    .alreadyFinished, .unavailable, .unconfirmed,
                ]),
            handler: { try await $0.change($1) }),
        Route(
            method: .post, path: "/api/tasks/{id}/retry", aliases: ["/tasks/{id}/retry"], scope: .submit,
            patterns: .task,
            operation: Operation(
                id: "retryTask",
                summary:
                    "Begins a new run of a task that has failed, was cancelled, or has expired. Its workflow goes on.",
                parameters: [.id], body: "TaskRetry", isBodyOptional: true,
                answers: [.init(status: 200, description: "The task: pending, in its new run.", schema: "Task")],
                problems: [
                    .notFound, .wrongState, .alreadyFinished, .invalidInput, .full, .unavailable, .unconfirmed,
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .olderMember,
                ]),
            handler: { try await $0.retry($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}/events", aliases: ["/tasks/{id}/events"], scope: .task,
            patterns: .task,
            operation: Operation(
                id: "getTaskEvents", summary: "What has happened to a task: every transition, with its time and node.",
                parameters: [.id], answers: [.init(status: 200, description: "In order.", schema: "Events")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.events($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}/why", aliases: ["/tasks/{id}/why"], scope: .task, patterns: .task,
            operation: Operation(
                id: "explainTask", summary: "Why a task does not run.", parameters: [.id],
                answers: [.init(status: 200, description: "The reason.", schema: "Why")],
                problems: [.notFound, .invalidInput]),
            handler: { try await $0.why($1) }),
    ]
}

extension API {
    /// `PATCH /api/tasks/{id}`: `priority` and `run_at` of a task that waits.
    func change(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let wish = try ChangeParser.parse(request.body, now: clock())
        return try await carryOut(wish, for: id)
    }

    /// `POST /api/tasks/{id}/retry`: a new run of a task that ended without success.
    func retry(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let payload = try MendingParser.payload(of: request)
        try await requireWorkflowWithinPatterns(of: id)
        guard let payload else { return try await carryOut(.retry, for: id) }
        try await refuseOwnPayload(of: id)
        try await requireNewWords()
        return try await carryOut(.mend([NewPayload(ref: "", payload: payload)]), for: id)
    }

    /// Who may only submit could else have a backup sent anywhere, or anything signed as a callback. And a token with
    /// patterns could start any workflow.
    private func refuseOwnPayload(of id: TaskID) async throws(Problem) {
        switch await service.task(id, wait: nil) {
        case .found(let task) where task.spec.isDelivery || task.spec.type == TaskSpec.backupType:
            throw Problem.invalid(
                "/payload", "a task of the type \(task.spec.type) keeps its payload: retry it without one")
        case .found(let task) where task.spec.isWorkflow:
            throw Problem.invalid(
                "/payload", "\(id) is a workflow: give its steps new payloads at /api/workflows/\(id)/retry")
        case .found(let task): if let problem = await objection(to: task.spec) { throw problem }
        case .unavailable(let reason): throw Problem.unavailable(reason)
        case .archived, .unknown, .expired: break
        }
    }

    func carryOut(_ wish: TaskChange, for id: TaskID) async throws -> Response {
        let ended = "task \(id) has ended, and no ledger keeps it any more: submit it again"
        let gone = wish == .purge ? goneLetter(id) : Problem(.alreadyFinished, ended, id: id)
        switch try await ask(about: id, gone: gone, { try await service.carryOut(wish, for: id) }) {
        case .done(let task?): return json(TaskDocument(task), reserving: 1024 + task.spec.payload.count)
        case .done(nil): return json(PurgedDocument(id: id))
        case .refused(let decision, let task): throw problem(of: decision, task, id)
        }
    }

    private func problem(of decision: TaskChangeDecision, _ task: TaskSnapshot?, _ id: TaskID) -> Problem {
        let status = task?.status.name ?? "not there"
        switch decision {
        case .running:
            return Problem(.wrongState, "task \(id) is processing: only one that waits can be changed", id: id)
        case .ended:
            return Problem(.alreadyFinished, "task \(id) is \(status): only one that waits can be changed", id: id)
        case .notEnded:
            return Problem(
                .wrongState, "task \(id) is \(status): it has not ended. PATCH its run_at to start it earlier", id: id)
        case .completed:
            return Problem(
                .alreadyFinished, "task \(id) has completed: to have it run again, submit it again", id: id)
        case .noLetter: return Problem(.wrongState, "task \(id) is \(status): it is no dead letter", id: id)
        case .inWorkflow:
            return Problem(
                .wrongState,
                "task \(id) is a workflow, or a step that cannot be changed without its workflow: retry or cancel the workflow",
                id: id)
        case .wouldExpire:
            return Problem(
                .invalidInput, "/run_at: task \(id) would expire before it may start",
                errors: [ProblemDocument.Item(pointer: "/run_at", detail: "it would expire before it may start")],
                id: id)
        case .full:
            return Problem(
                .full, "the node that owns task \(id) has no room for another open task", id: id,
                headers: [.retryAfter: "1"])
        case .compensated:
            let remedy = task?.spec.saga == .outerWorkflow ? "retry the outer workflow" : "submit the workflow again"
            return Problem(
                .wrongState,
                "task \(id) cannot run alone, because compensations may have undone the steps before it: \(remedy)",
                id: id)
        case .superseded:
            let successor =
                task?.spec.isSignal == true
                ? "a newer task represents its signal"
                : task?.spec.unique != nil
                    ? "a newer submission with its unique key has replaced it" : "its workflow has been retried since"
            return Problem(.wrongState, "task \(id) is obsolete: \(successor)", id: id)
        case .done, .unknown, .unsettled, .needsNoAnswer, .early, .beyondMending, .noSuchFailure, .storageFull:
            return Problem.unavailable("task \(id) is changing: try again")
        }
    }

    // MARK: Histories

    /// `GET /api/tasks/{id}?at=`
    func get(_ id: TaskID, at text: String, mayWait: Bool) async throws -> Response {
        guard mayWait else { throw Problem.invalid("?wait", "nothing is left to wait for at an earlier time") }
        // A plus sign that was not escaped has become a space.
        guard let time = Timestamp(rfc3339: text) ?? Timestamp(rfc3339: text.replacing(" ", with: "+")) else {
            throw Problem.invalid(
                "?at", "must be a date and time of RFC 3339, such as \(clock().rfc3339), got \(quoted(text))")
        }
        guard time <= clock() else { throw Problem.invalid("?at", "must not lie ahead; it is \(clock().rfc3339) now") }
        switch try await ask(about: id, gone: goneHistory(id), { try await service.task(id, at: time) }) {
        case .found(let task): return json(TaskDocument(task), reserving: 1024 + task.spec.payload.count)
        case .notAccepted(let first):
            throw Problem(.notFound, "task \(id) was accepted at \(first.rfc3339), later than that", id: id)
        case .notKept(let since):
            throw Problem(
                .resultExpired, "the history of task \(id) is kept from \(since.rfc3339) on only", id: id)
        }
    }

    /// `GET /api/tasks/{id}/events`
    func events(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let story = try await ask(about: id, gone: goneHistory(id)) { try await service.story(of: id) }
        return json(EventsDocument(story), reserving: 256 + 256 * story.transitions.count)
    }

    private func goneHistory(_ id: TaskID) -> Problem {
        Problem(
            .resultExpired,
            "task \(id) ended long ago: no ledger keeps its history any more. What is left is at /api/tasks/\(id)",
            id: id)
    }

    /// `GET /api/tasks/{id}/why`
    func why(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        do {
            return json(WhyDocument(try await service.story(of: id)))
        } catch {
            switch error {
            case .archived, .expired:
                let detail = "it ended long ago: /api/tasks/\(id) shows what is left"
                return json(WhyDocument(id, Explanation(reason: .ended, detail: detail)))
            case .unknown: throw unknownTask(id)
            // The very thing that is asked for.
            case .unavailable(let reason), .unconfirmed(let reason):
                return json(WhyDocument(id, Explanation(reason: .ownerUnreachable, detail: reason)))
            }
        }
    }
}

/// A dead letter was forgotten.
struct PurgedDocument: JSONWritable {
    var id: TaskID

    private enum CodingKeys: String, CodingKey { case id, action }

    func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.id, id)
            object.put(.action, "purged")
        }
    }
}
