import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let answers: [Route] = [
        answer("complete", "Complete (approve) an apus.wait task.", body: "LeaseResult") { body throws(Problem) in
            .value(try LeaseParser.result(body))
        },
        answer(
            "fail",
            "Fail (reject) an apus.wait task. The error type defaults to `rejected`, and the failure is permanent.",
            body: "LeaseError"
        ) { body throws(Problem) in
            var failure = try LeaseParser.failure(body.isEmpty ? Array("{}".utf8) : body)
            if failure.type == "handler_error" { failure.type = "rejected" }
            return .failure(TaskFailure(type: failure.type, message: failure.message, isRetryable: false))
        },
        Route(
            method: .post, path: "/api/signals/{signal}", scope: .submit,
            operation: Operation(
                id: "sendSignal",
                summary:
                    "Send a signal to the tasks that wait for it. Tasks that start waiting later also receive it, until its TTL expires.",
                parameters: [.signal, .ttl(default: "a week")], body: "SignalValue", isBodyOptional: true,
                answers: [
                    .init(
                        status: 200,
                        description: "The signal was sent. If it had already been sent, the first value is kept.",
                        schema: "Answer")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .olderMember, .full,
                    .unavailable, .diskFull,
                ]),
            handler: { try await $0.signal($1) }),
    ]

    private static func answer(
        _ verb: String, _ summary: String, body: String,
        _ read: @escaping @Sendable ([UInt8]) throws(Problem) -> ClientAnswer
    ) -> Route {
        Route(
            method: .post, path: "/api/tasks/{id}/\(verb)", scope: .submit, patterns: .task,
            operation: Operation(
                id: "\(verb)Task", summary: summary, parameters: [.id], body: body, isBodyOptional: true,
                answers: [
                    .init(
                        status: 200,
                        description: "The task was completed or failed by this request, or had already finished.",
                        schema: "Answer")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .wrongState,
                    .resultExpired, .unavailable, .unconfirmed,
                ]),
            handler: { try await $0.answer($1, read) })
    }
}

extension Operation.Parameter {
    static func ttl(default standard: String) -> Self {
        .query(
            "ttl", ["type": "integer", "minimum": 1, "maximum": .integer(Int64(Limits.horizonSeconds))],
            "Retention time in seconds. Defaults to \(standard).")
    }

    fileprivate static let signal = Self(
        name: "signal", place: "path", schema: Schemas.signalName, description: "The signal name.")
}

extension Schemas {
    static let ofAnswers: [String: JSONValue] = [
        "SignalValue": described([:], "Any JSON value. An empty body means null."),
        "Answer": object([
            "id": uuid, "status": status,
            "recorded": described(boolean, "False if the task had already finished, so this request had no effect."),
        ]),
        "File": object(["id": uuid, "bytes": count, "content_type": string, "expires_at": time]),
    ]
}

extension API {
    /// `POST /api/tasks/{id}/complete` and `fail`
    func answer(_ request: APIRequest, _ read: ([UInt8]) throws(Problem) -> ClientAnswer) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        if !request.body.isEmpty { _ = try BodyFormat.of(request.headers, allowsLines: false) }
        let answer = try read(request.body)
        if case .failure = answer { try await requireWorkflowWithinPatterns(of: id) }
        let gone = Problem(.resultExpired, "task \(id) has finished and is no longer stored", id: id)
        let outcome: AnswerOutcome = try await ask(about: id, gone: gone) {
            do {
                return try await service.answer(id, with: answer)
            } catch Untold.archived(let document) {
                return try Self.outcome(ofArchived: document)
            }
        }
        switch outcome {
        case .ended(let status, let isRecorded):
            return json(AnswerDocument(id: id, status: status, isRecorded: isRecorded))
        case .needsNoAnswer:
            throw Problem(
                .wrongState,
                "task \(id) is run by a handler; only \(TaskSpec.waitType) tasks can be completed or failed manually",
                id: id)
        case .early:
            throw Problem(
                .wrongState, "task \(id) cannot be completed or failed until its dependencies have finished", id: id)
        case .storageFull: throw Problem.storageFull
        }
    }

    private static func outcome(ofArchived document: [UInt8]) throws(Untold) -> AnswerOutcome {
        func word(_ name: Substring) -> String? {
            JSONPullParser.value(at: [name], in: document).map {
                String(decoding: $0.dropFirst().dropLast(), as: UTF8.self)
            }
        }
        guard word("task_type") == TaskSpec.waitType else { return .needsNoAnswer }
        guard let status = word("status").flatMap({ TaskStatus(name: $0) }) else { throw .expired }
        return .ended(status, isRecorded: false)
    }

    /// `POST /api/signals/{signal}`
    func signal(_ request: APIRequest) async throws -> Response {
        let lifetime = try lifetime(try request.query(["ttl"]), default: Limits.signalMemory)
        guard FieldReader.isSignal(request.parameter) else {
            throw Problem.invalid("signal", "\(FieldReader.signalRule), got \(quoted(request.parameter))")
        }
        var value = Array("null".utf8)
        if !request.body.isEmpty {
            _ = try BodyFormat.of(request.headers, allowsLines: false)
            do throws(JSONError) {
                var parser = JSONPullParser(request.body)
                value = Array(request.body[try parser.skipValue()])
                try parser.finish()
            } catch {
                throw Problem.malformed(error)
            }
        }
        let (id, isRecorded) = try kept(await service.signal(request.parameter, value: value, for: lifetime))
        return json(AnswerDocument(id: id, status: .completed, isRecorded: isRecorded))
    }

    /// `?ttl`, in milliseconds.
    func lifetime(_ query: [String: String], default standard: UInt64) throws(Problem) -> UInt64 {
        guard let text = query["ttl"] else { return standard }
        guard let seconds = Int(text), (1...Limits.horizonSeconds).contains(seconds) else {
            throw Problem.invalid("?ttl", "must be from 1 to \(Limits.horizonSeconds) seconds, got \(quoted(text))")
        }
        return UInt64(seconds) * 1000
    }

    func kept(_ outcome: DepositOutcome) throws(Problem) -> (id: TaskID, isRecorded: Bool) {
        switch outcome {
        case .kept(let id, let isRecorded): return (id, isRecorded)
        case .storageFull: throw .storageFull
        case .refused(.late):
            throw .unavailable(
                "the signal or file was not stored, because the write was cancelled; try again"
            )
        case .refused(let refusal): throw problem(of: refusal, taskType: TaskSpec.waitType)
        }
    }

    func requireNewWords() async throws(Problem) {
        if let refusal = await service.useNewWords() { throw problem(of: refusal, taskType: "") }
    }
}

extension Problem {
    fileprivate static var storageFull: Problem {
        Problem(
            .full,
            "storage for signals and files is full, so nothing was stored; wait until some expire, use a shorter ?ttl, or add nodes",
            headers: [.retryAfter: "\(Limits.retryAfterSeconds)"])
    }
}
