import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that workers use to lease tasks and report outcomes.
enum LeaseRoutes {
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/leases", scope: .work, patternCheck: .inHandler,
            operation: Operation(
                id: "lease",
                summary:
                    "Lease tasks to a worker, renew its current leases, and list the tasks that it should stop.",
                parameters: [workerParameter, prefetchParameter, unstartedParameter], body: "LeaseRequest",
                responses: [
                    .init(
                        status: 200,
                        description:
                            "The tasks to run and the tasks to stop. The response is sent as soon as there are any, or when `wait` elapses.",
                        schema: "Leases"
                    )
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .tooManyTaskTypes, .unavailable,
                ]),
            handler: { try await $0.handleLeaseRequest($1) }),
        Route(
            method: .post, path: "/api/leases/outcomes", scope: .work, patternCheck: .inHandler,
            operation: Operation(
                id: "endLeases", summary: "Report the results or errors of several attempts.", body: "LeaseOutcomes",
                responses: [
                    .init(
                        status: 200, description: "One entry per reported attempt, in request order.",
                        schema: "LeaseVerdicts")
                ],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: { try await $0.handleReportOutcomes($1) }),
        makeOutcomeRoute(action: "complete", summary: "Report the result of an attempt.", bodySchemaName: "LeaseResult")
        { body throws(Problem) in
            .completed(try LeaseParser.parseResult(body))
        },
        makeOutcomeRoute(action: "fail", summary: "Report that an attempt failed.", bodySchemaName: "LeaseError") {
            body throws(Problem) in
            .failed(try LeaseParser.parseFailure(body))
        },
        makeOutcomeRoute(
            action: "wait",
            summary:
                "Suspend a task until a delay elapses, a signal is sent or other tasks finish. This does not use a retry.",
            bodySchemaName: "LeaseWait"
        ) { body throws(Problem) in
            .suspended(try LeaseParser.parseSuspension(body))
        },
        makeOutcomeRoute(
            action: "release",
            summary:
                "Return a leased task to its queue without using a retry. A started at-most-once task fails instead.",
            bodySchemaName: nil
        ) { _ in
            .released
        },
        Route(
            method: .post, path: "/api/leases/{lease}/extend", scope: .work, patternCheck: .lease,
            operation: Operation(
                id: "extendLease", summary: "Extend a lease by a number of seconds from now.",
                parameters: [leaseParameter], body: "LeaseExtension",
                responses: [.init(status: 200, description: "The lease was extended.", schema: "ExtendedLease")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .leaseLost,
                    .unavailable,
                ]),
            handler: { try await $0.handleExtendLease($1) }),
        Route(
            method: .post, path: "/api/leases/{lease}/progress", scope: .work, patternCheck: .lease,
            operation: Operation(
                id: "noteProgress",
                summary:
                    "Report progress or save a checkpoint for the next attempt. This also renews the lease.",
                parameters: [leaseParameter, sequenceParameter], body: "LeaseProgress",
                responses: [
                    .init(
                        status: 200, description: "The progress was recorded, and any checkpoint is stored durably.",
                        schema: "NotedProgress")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .leaseLost,
                    .unavailable,
                ]),
            handler: { try await $0.handleReportProgress($1) }),
    ]

    private static func makeOutcomeRoute(
        action: String, summary: String, bodySchemaName: String?,
        parseOutcome outcome: @escaping @Sendable ([UInt8]) throws(Problem) -> LeaseOutcome
    ) -> Route {
        Route(
            method: .post, path: "/api/leases/{lease}/\(action)", scope: .work, patternCheck: .lease,
            operation: Operation(
                id: "\(action)Lease", summary: summary, parameters: [leaseParameter], body: bodySchemaName,
                isBodyOptional: action == "complete",
                responses: [
                    .init(
                        status: 200, description: "Whether the report was recorded, and the task's status.",
                        schema: "LeaseVerdict")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .unavailable,
                ]),
            handler: { try await $0.handleReportOutcome($1, parseOutcome: outcome) })
    }

    private static let workerParameter = Operation.Parameter(
        name: "Apus-Worker", location: "header",
        schema: [
            "type": "string",
            "examples": [
                "host=\"web-3\", pid=77, slots=8, stuck=0, app=\"shop 41\", library=\"python 1.2\""
            ],
        ],
        description:
            "Worker details to display in listings, as an RFC 9651 dictionary. Unknown keys are ignored. "
            + "Leases that end while the request waits are replaced only up to `slots`."
    )
    private static let prefetchParameter = Operation.Parameter(
        name: "Apus-Prefetch", location: "header",
        schema: ["type": "string", "examples": ["32"]],
        description:
            "The number of tasks to lease beyond `max`, from 0 to \(Limits.prefetchTasks), for a worker with short tasks. "
            + "Start or release each of them before the next lease request, or count it in Apus-Unstarted.")
    private static let unstartedParameter = Operation.Parameter(
        name: "Apus-Unstarted", location: "header", schema: ["type": "string", "examples": ["6"]],
        description:
            "The number of leases at the start of `holding` that may not have started. With Apus-Prefetch, they are not "
            + "renewed, and the request prefetches even without a free slot, and does not wait for tasks.")
    private static let sequenceParameter = Operation.Parameter(
        name: "Apus-Sequence", location: "header", schema: ["type": "string", "examples": ["3"]],
        description:
            "A positive integer that increases with each checkpoint of the attempt. A checkpoint is ignored if one with a "
            + "higher number is already stored, so a delayed request cannot replace a later checkpoint.")
    private static let leaseParameter = Operation.Parameter(
        name: "lease", location: "path", schema: ["type": "string"],
        description: "A lease ID returned by POST /api/leases.")
}

extension API {
    /// Handles `POST /api/leases`.
    func handleLeaseRequest(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        var (leaseRequest, outcomes) = try LeaseParser.parseLeaseRequest(request.body)
        leaseRequest.info = try WorkerInfo(of: request.headers)
        leaseRequest.prefetch = try LeaseRequest.parsePrefetch(in: request.headers)
        leaseRequest.unstartedLeases = try leaseRequest.parseUnstartedLeases(in: request.headers)
        if let problem = tokenRestrictionProblem(for: leaseRequest) { throw problem }
        try await requireTokenAllows(outcomes.map(\.lease))
        outcomes = try await replacingForbiddenWaitsWithFailures(outcomes)
        let settled =
            outcomes.isEmpty
            ? (verdicts: [], tasks: []) : await service.workers.reportOutcomes(outcomes, andLease: leaseRequest)
        let verdicts = verdictDocuments(settled.verdicts, for: outcomes)
        // If an outcome could not be recorded, treat its lease as still held by the worker. The worker will resend the
        // outcome, so the task must not go to another worker in the meantime.
        for (outcome, verdict) in zip(outcomes, settled.verdicts) {
            if case .unavailable = verdict, leaseRequest.heldLeases?.contains(outcome.lease) == false {
                leaseRequest.heldLeases?.append(outcome.lease)
            }
        }
        if leaseRequest.wait > keepAliveInterval {
            request.allowEarlyResponse(with: jsonResponse(LeasesDocument([], stopped: [], verdicts: verdicts)))
        }
        // Leasing calls many actors on the event loop. From the thread pool, each call would switch threads twice.
        let response: LeaseResponse =
            settled.tasks.isEmpty
            ? await runUntilClientDisconnects(request.client, on: loopExecutor) { [service, leaseRequest] in
                await service.workers.leaseTasks(leaseRequest)
            }
            : .tasks(settled.tasks, stopped: [])
        switch response {
        case .tasks(var tasks, let stopped):
            // The token may have lost its access while the request waited.
            let problem = authorizationProblem(for: .work) ?? tokenRestrictionProblem(for: leaseRequest)
            if problem != nil || request.client.hasLeft {
                await service.workers.returnUndeliveredLeases(tasks.map(\.lease), of: leaseRequest)
                tasks = []
            }
            if let problem { throw problem }
            watchConnection(of: request.client, after: leaseRequest, granting: tasks)
            if restrictedToken != nil { authenticator?.recentLeases.recordLeases(tasks) }
            let size = tasks.reduce(512) { $0 + 1024 + $1.spec.payload.count }
            return jsonResponse(LeasesDocument(tasks, stopped: stopped, verdicts: verdicts), reservingBytes: size)
        case .tooManyTypes: throw Problem.tooManyTypes
        case .unavailable(let reason):
            // Leasing failed. If the request also reported outcomes, respond with success and no tasks, because the
            // worker must learn whether those outcomes were recorded.
            guard verdicts.isEmpty else { return jsonResponse(LeasesDocument([], stopped: [], verdicts: verdicts)) }
            throw Problem.unavailable("\(reason); try another node")
        }
    }

    /// Detects a worker that dies between two lease requests. Only the libraries are known to keep their connection open
    /// and to poll without pauses.
    private func watchConnection(of client: ClientPresence, after request: LeaseRequest, granting tasks: [LeasedTask]) {
        guard request.info.library != nil, let held = request.heldLeases else { return }
        client.onConnectionLoss { [service, granted = tasks.map(\.lease)] in
            service.workers.recordDisconnect(after: request, holding: held + granted)
        }
    }

    private func verdictDocuments(_ verdicts: [LeaseVerdict], for outcomes: [LeaseParser.Outcome]) -> [VerdictDocument]
    {
        zip(outcomes, verdicts).map { entry, verdict in
            switch verdict {
            case .settled(let isRecorded, let status, let next):
                VerdictDocument(entry.lease, isRecorded: isRecorded, status: status, nextAttemptAt: next)
            case .unavailable(let reason): VerdictDocument(entry.lease, Problem.unavailable(reason).document)
            }
        }
    }

    /// Handles `POST /api/leases/outcomes`.
    func handleReportOutcomes(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let outcomes = try LeaseParser.parseOutcomes(request.body)
        try await requireTokenAllows(outcomes.map(\.lease))
        let verdicts = verdictDocuments(
            await service.workers.reportOutcomes(try await replacingForbiddenWaitsWithFailures(outcomes)), for: outcomes
        )
        return jsonResponse(VerdictsDocument(verdicts), reservingBytes: 256 * (verdicts.count + 1))
    }

    private func workerLease(from request: APIRequest) throws(Problem) -> WorkerLease {
        guard let lease = WorkerLease(request.pathParameter) else {
            throw Problem(
                .notFound,
                "\(quoted(request.pathParameter)) is not a valid lease ID; use one returned by POST /api/leases")
        }
        return lease
    }

    /// Handles `POST /api/leases/{lease}/complete`, `/fail`, `/wait` and `/release`.
    func handleReportOutcome(_ request: APIRequest, parseOutcome outcome: ([UInt8]) throws(Problem) -> LeaseOutcome)
        async throws
        -> Response
    {
        let lease = try workerLease(from: request)
        _ = try request.parseQuery(allowing: [])
        if !request.body.isEmpty { _ = try BodyFormat.validate(request.headers, allowsNDJSON: false) }
        switch await service.workers.reportOutcomes(
            try await replacingForbiddenWaitsWithFailures([(lease, try outcome(request.body))])
        ).first
        {
        case .settled(let isRecorded, let status, let next):
            return jsonResponse(VerdictDocument(lease, isRecorded: isRecorded, status: status, nextAttemptAt: next))
        case .unavailable(let reason): throw Problem.unavailable(reason)
        case nil:
            throw Problem(
                .internalError,
                "an internal error occurred, and the attempt's result may not have been recorded; send the report again"
            )
        }
    }

    /// Handles `POST /api/leases/{lease}/extend`.
    func handleExtendLease(_ request: APIRequest) async throws -> Response {
        let lease = try workerLease(from: request)
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let leaseDuration = try LeaseParser.parseLeaseDuration(request.body)
        guard let stopped = await service.workers.extendLeases([lease], by: leaseDuration) else {
            throw Problem.unavailable("the owner of task \(lease.attempt.id) is unreachable; try again")
        }
        if let reason = stopped.first?.reason { throw Problem.leaseNoLongerValid(lease, reason: reason) }
        return jsonResponse(ExtendedLeaseDocument(lease: lease, leaseDuration: leaseDuration))
    }

    /// Handles `POST /api/leases/{lease}/progress`.
    func handleReportProgress(_ request: APIRequest) async throws -> Response {
        let lease = try workerLease(from: request)
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        var update = try LeaseParser.parseProgress(request.body, of: lease.attempt, at: clock())
        update.sequence = try AttemptUpdate.parseSequence(in: request.headers)
        switch await service.workers.reportProgress(update, for: lease) {
        case .recorded: return jsonResponse(RecordedProgressDocument(lease))
        case .stop(let reason): throw Problem.leaseNoLongerValid(lease, reason: reason)
        case nil: throw Problem.unavailable("the owner of task \(lease.attempt.id) is unreachable; try again")
        }
    }
}

extension Problem {
    static func leaseNoLongerValid(_ lease: WorkerLease, reason: StoppedLease.Reason) -> Problem {
        Problem(
            .leaseLost,
            "the lease on task \(lease.attempt.id) is no longer valid (\(reason.name)); stop working on the task",
            id: lease.attempt.id)
    }
}
