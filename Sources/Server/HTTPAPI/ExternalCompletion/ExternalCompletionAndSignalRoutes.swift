import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that complete or fail waiting tasks, and send signals.
enum ExternalCompletionAndSignalRoutes {
    static let all: [Route] = [
        externalCompletionRoute(
            action: "complete", summary: "Complete (approve) an apus.wait task.", bodySchemaName: "LeaseResult"
        ) {
            body throws(Problem) in
            .value(try LeaseParser.parseResult(body))
        },
        externalCompletionRoute(
            action: "fail",
            summary:
                "Fail (reject) an apus.wait task. The error type defaults to `rejected`, and the failure is permanent.",
            bodySchemaName: "LeaseError"
        ) { body throws(Problem) in
            var failure = try LeaseParser.parseFailure(body.isEmpty ? Array("{}".utf8) : body)
            if failure.type == "handler_error" { failure.type = "rejected" }
            return .failure(
                TaskFailure(type: failure.type, message: failure.message, isRetryable: false, logs: failure.logs))
        },
        Route(
            method: .post, path: "/api/signals/{signal}", scope: .submit,
            operation: Operation(
                id: "sendSignal",
                summary:
                    "Send a signal to the tasks that wait for it. Tasks that start waiting later also receive it, until its TTL expires.",
                parameters: [signalParameter, .ttlQueryParameter(defaultDescription: "a week")], body: "SignalValue",
                isBodyOptional: true,
                responses: [
                    .init(
                        status: 200,
                        description: "The signal was sent. If it had already been sent, the first value is kept.",
                        schema: "Answer")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .full,
                    .unavailable, .diskFull,
                ]),
            handler: { try await $0.handleSendSignal($1) }),
    ]

    private static func externalCompletionRoute(
        action: String, summary: String, bodySchemaName: String,
        _ parseBody: @escaping @Sendable ([UInt8]) throws(Problem) -> ExternalCompletionRequest
    ) -> Route {
        Route(
            method: .post, path: "/api/tasks/{id}/\(action)", scope: .submit, patternCheck: .task,
            operation: Operation(
                id: "\(action)Task", summary: summary, parameters: [.id], body: bodySchemaName, isBodyOptional: true,
                responses: [
                    .init(
                        status: 200,
                        description: "The task was completed or failed by this request, or had already finished.",
                        schema: "Answer")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .wrongState,
                    .resultExpired, .unavailable, .unconfirmed,
                ]),
            handler: { try await $0.handleCompleteOrFailTask($1, parseBody: parseBody) })
    }

    private static let signalParameter = Operation.Parameter(
        name: "signal", location: "path", schema: Schemas.signalName, description: "The signal name.")
}

extension Operation.Parameter {
    static func ttlQueryParameter(defaultDescription defaultValue: String) -> Self {
        .query(
            "ttl", ["type": "integer", "minimum": 1, "maximum": .integer(Int64(Limits.horizonSeconds))],
            "Retention time in seconds. Defaults to \(defaultValue).")
    }
}

extension Schemas {
    static let externalCompletionSchemas: [String: JSONValue] = [
        "SignalValue": described([:], "Any JSON value. An empty body means null."),
        "Answer": ExternalCompletionDocument.objectSchema,
        // Generated clients have a type `File` of their own.
        "File": FileDocument.objectSchema.settingMember("title", to: "StoredFile"),
    ]
}

extension API {
    /// Handles `POST /api/tasks/{id}/complete` and `POST /api/tasks/{id}/fail`.
    func handleCompleteOrFailTask(
        _ request: APIRequest, parseBody: ([UInt8]) throws(Problem) -> ExternalCompletionRequest
    )
        async throws -> Response
    {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        if !request.body.isEmpty { _ = try BodyFormat.validate(request.headers, allowsNDJSON: false) }
        let completion = try parseBody(request.body)
        if case .failure = completion { try await requireTokenAllowsWorkflow(containing: id) }
        let gone = Problem(.resultExpired, "task \(id) has finished and is no longer stored", id: id)
        let outcome: ExternalCompletionOutcome = try await mapLookupErrors(forTask: id, ifNoLongerStored: gone) {
            do {
                return try await service.tasks.completeExternally(id, with: completion)
            } catch TaskLookupError.archived(let document) {
                return try Self.completionOutcome(fromArchivedTask: document)
            }
        }
        switch outcome {
        case .finished(let status, let isRecorded):
            return jsonResponse(ExternalCompletionDocument(id: id, status: status, isRecorded: isRecorded))
        case .completedByHandler:
            throw Problem(
                .wrongState,
                "task \(id) is run by a handler; only \(TaskSpec.waitType) tasks can be completed or failed manually",
                id: id)
        case .dependenciesUnfinished:
            throw Problem(
                .wrongState, "task \(id) cannot be completed or failed until its dependencies have finished", id: id)
        case .storageFull: throw Problem.storageFull
        }
    }

    private static func completionOutcome(fromArchivedTask document: [UInt8]) throws(TaskLookupError)
        -> ExternalCompletionOutcome
    {
        func stringField(named name: Substring) -> String? {
            JSONPullParser.rawValue(atPath: [name], in: document).map {
                String(decoding: $0.dropFirst().dropLast(), as: UTF8.self)
            }
        }
        guard stringField(named: "task_type") == TaskSpec.waitType else { return .completedByHandler }
        guard let status = stringField(named: "status").flatMap({ TaskStatus(name: $0) }) else { throw .expired }
        return .finished(status, isRecorded: false)
    }

    /// Handles `POST /api/signals/{signal}`.
    func handleSendSignal(_ request: APIRequest) async throws -> Response {
        let lifetime = try parseTTLMilliseconds(
            from: try request.parseQuery(allowing: ["ttl"]), default: Limits.defaultSignalTTLMilliseconds)
        guard FieldReader.isValidSignalName(request.pathParameter) else {
            throw Problem.invalid(at: "signal", "\(FieldReader.signalRule), got \(quoted(request.pathParameter))")
        }
        var value = Array("null".utf8)
        if !request.body.isEmpty {
            _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
            do throws(JSONError) {
                var parser = JSONPullParser(request.body)
                value = Array(request.body[try parser.skipValue()])
                try parser.requireEndOfInput()
            } catch {
                throw Problem.malformedJSON(error)
            }
        }
        let (id, isRecorded) = try requireValueStored(
            await service.sendSignal(request.pathParameter, value: value, retentionMilliseconds: lifetime))
        return jsonResponse(ExternalCompletionDocument(id: id, status: .completed, isRecorded: isRecorded))
    }

    /// Reads the `ttlQueryParameter` query parameter, which is in seconds, and returns the value in milliseconds.
    func parseTTLMilliseconds(from query: [String: String], default defaultValue: UInt64) throws(Problem) -> UInt64 {
        guard let text = query["ttl"] else { return defaultValue }
        guard let seconds = Int(text), (1...Limits.horizonSeconds).contains(seconds) else {
            throw Problem.invalid(at: "?ttl", "must be from 1 to \(Limits.horizonSeconds) seconds, got \(quoted(text))")
        }
        return UInt64(seconds) * 1000
    }

    func requireValueStored(_ outcome: StoreValueOutcome) throws(Problem) -> (id: TaskID, isRecorded: Bool) {
        switch outcome {
        case .stored(let id, let isRecorded): return (id, isRecorded)
        case .storageFull: throw .storageFull
        case .rejected(.late):
            throw .unavailable(
                "the signal or file was not stored, because the write was cancelled; try again"
            )
        case .rejected(let rejection): throw submissionProblem(for: rejection, taskType: TaskSpec.waitType)
        }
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
