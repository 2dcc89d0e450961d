import ApusAPIModel
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension API {
    private static let multiStatus = HTTPResponse.Status(code: 207, reasonPhrase: "Multi-Status")

    /// Handles `POST /api/tasks/batch`. Responds with 202 if every task was accepted, and with 207 otherwise.
    func handleSubmitBatch(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        try rejectIdempotencyKeyHeader(in: request)
        let format = try BodyFormat.validate(request.headers, allowsNDJSON: true)
        // Many clients send NDJSON as `application/json`, so the format is detected from the body unless the media type
        // is NDJSON.
        var items = try BatchParser.parse(
            request.body, isNDJSON: format == .ndjson ? true : nil, now: clock(), settings: service.settings.lastSeen)
        for index in restrictedToken == nil ? 0..<0 : items.indices {
            guard case .task(.spec(let spec)) = items[index], let problem = await tokenRestrictionProblem(for: spec)
            else {
                continue
            }
            items[index] = .rejected(problem)
        }
        try await registerDeclaredTaskTypes(in: request)
        return try await submitParsedBatch(
            items, traceParent: TraceParent(of: request.headers), requestBody: request.body)
    }

    private func submitParsedBatch(_ items: [BatchParser.Item], traceParent: TraceParent?, requestBody body: [UInt8])
        async throws
        -> Response
    {
        var specs: [TaskSpec] = []
        specs.reserveCapacity(items.count)
        for case .task(.spec(var spec)) in items {
            traceParent?.addToMetadata(of: &spec)
            caller?.applyIdentity(to: &spec)
            specs.append(spec)
        }
        let outcomes = specs.isEmpty ? [] : await submitTasks(specs, requestBody: body)
        guard outcomes.count == specs.count else {
            throw Problem(
                .internalError,
                "an internal error occurred, and some tasks in the batch may have been accepted; check the task list before resubmitting"
            )
        }
        let document = batchResponseDocument(for: items, submittedSpecs: specs, outcomes: outcomes)
        var headers = retryAfterHeader(for: outcomes)
        headers[.apusKeyShards] = await keyShardsHeader(after: specs)
        return jsonResponse(
            document, status: document.rejected == 0 ? .accepted : Self.multiStatus, headers: headers,
            reservingBytes: 64 + 48 * items.count)
    }

    /// Returns a `Retry-After` header if a task was rejected temporarily, for example for lack of capacity or a quorum.
    private func retryAfterHeader(for outcomes: [SubmissionOutcome]) -> HTTPFields {
        for case .rejected(let rejection) in outcomes {
            if let wait = submissionProblem(for: rejection, taskType: "").headers[.retryAfter] {
                return [.retryAfter: wait]
            }
        }
        return [:]
    }

    private func batchResponseDocument(
        for items: [BatchParser.Item], submittedSpecs specs: [TaskSpec], outcomes: [SubmissionOutcome]
    ) -> BatchDocument {
        var results: [BatchDocument.Result] = []
        results.reserveCapacity(items.count)
        var weakest: AcceptedTask.Durability?
        var next = 0
        for item in items {
            switch item {
            case .malformed(let error): results.append(.rejected(Problem.malformedJSON(error).document))
            case .rejected(let problem): results.append(.rejected(problem.document))
            case .task(.invalid(let errors)): results.append(.rejected(Problem.invalid(errors).document))
            case .task(.spec):
                switch outcomes[next] {
                case .accepted(let task):
                    weakest = weakerDurability(weakest, task.durability)
                    results.append(.accepted(task.id))
                case .rejected(let rejection):
                    results.append(.rejected(submissionProblem(for: rejection, of: specs[next]).document))
                }
                next += 1
            }
        }
        return BatchDocument(results: results, durability: weakest?.rawValue)
    }

    private func weakerDurability(_ a: AcceptedTask.Durability?, _ b: AcceptedTask.Durability)
        -> AcceptedTask.Durability
    {
        let ascending: [AcceptedTask.Durability] = [.local, .degraded, .replicated]
        return ascending.first { $0 == a || $0 == b } ?? b
    }
}
