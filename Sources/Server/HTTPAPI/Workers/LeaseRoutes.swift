import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let leases: [Route] = [
        Route(
            method: .post, path: "/api/leases", scope: .work, patterns: .own,
            operation: Operation(
                id: "lease",
                summary:
                    "Lease tasks to a worker, renew its current leases, and list the tasks that it should stop.",
                parameters: [.worker], body: "LeaseRequest",
                answers: [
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
            handler: { try await $0.lease($1) }),
        Route(
            method: .post, path: "/api/leases/outcomes", scope: .work, patterns: .own,
            operation: Operation(
                id: "endLeases", summary: "Report the results or errors of several attempts.", body: "LeaseOutcomes",
                answers: [
                    .init(
                        status: 200, description: "One entry per reported attempt, in request order.",
                        schema: "LeaseVerdicts")
                ],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: { try await $0.endLeases($1) }),
        end("complete", "Report the result of an attempt.", body: "LeaseResult") { body throws(Problem) in
            .completed(try LeaseParser.result(body))
        },
        end("fail", "Report that an attempt failed.", body: "LeaseError") { body throws(Problem) in
            .failed(try LeaseParser.failure(body))
        },
        end(
            "wait",
            "Suspend a task until a delay elapses, a signal is sent or other tasks finish. This does not use a retry.",
            body: "LeaseWait"
        ) { body throws(Problem) in
            .waits(try LeaseParser.suspension(body))
        },
        end("release", "Return a leased task to its queue. This does not use a retry.", body: nil) { _ in .released
        },
        Route(
            method: .post, path: "/api/leases/{lease}/extend", scope: .work, patterns: .lease,
            operation: Operation(
                id: "extendLease", summary: "Extend a lease by a number of seconds from now.",
                parameters: [.lease], body: "LeaseExtension",
                answers: [.init(status: 200, description: "The lease was extended.", schema: "ExtendedLease")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .leaseLost,
                    .unavailable,
                ]),
            handler: { try await $0.extendLease($1) }),
        Route(
            method: .post, path: "/api/leases/{lease}/progress", scope: .work, patterns: .lease,
            operation: Operation(
                id: "noteProgress",
                summary:
                    "Report progress or save a checkpoint for the next attempt. This also renews the lease.",
                parameters: [.lease], body: "LeaseProgress",
                answers: [
                    .init(
                        status: 200, description: "The progress was recorded, and any checkpoint is stored durably.",
                        schema: "NotedProgress")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .leaseLost,
                    .unavailable,
                ]),
            handler: { try await $0.noteProgress($1) }),
    ]

    private static func end(
        _ verb: String, _ summary: String, body: String?,
        _ outcome: @escaping @Sendable ([UInt8]) throws(Problem) -> LeaseOutcome
    ) -> Route {
        Route(
            method: .post, path: "/api/leases/{lease}/\(verb)", scope: .work, patterns: .lease,
            operation: Operation(
                id: "\(verb)Lease", summary: summary, parameters: [.lease], body: body,
                isBodyOptional: verb == "complete",
                answers: [
                    .init(
                        status: 200, description: "Whether the report was recorded, and the task's status.",
                        schema: "LeaseVerdict")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .unavailable,
                ]),
            handler: { try await $0.end($1, outcome) })
    }
}

extension Operation.Parameter {
    fileprivate static let worker = Self(
        name: "Apus-Worker", place: "header",
        schema: [
            "type": "string",
            "examples": [
                "host=\"web-3\", pid=77, slots=8, stuck=0, app=\"shop 41\", library=\"python 1.2\""
            ],
        ],
        description:
            "Worker details to display in listings, as an RFC 9651 dictionary. Unknown keys are ignored."
    )
    fileprivate static let lease = Self(
        name: "lease", place: "path", schema: ["type": "string"],
        description: "A lease ID returned by POST /api/leases.")
}

extension API {
    /// `POST /api/leases`
    func lease(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        var (wish, outcomes) = try LeaseParser.request(request.body)
        wish.card = try WorkerCard(of: request.headers)
        try requireWithinPatterns(wish)
        try await requireWithinPatterns(outcomes.map(\.lease))
        outcomes = try await withinPatterns(outcomes)
        var settled = outcomes.isEmpty ? (verdicts: [], tasks: []) : await service.settle(outcomes, asking: wish)
        if request.client.hasLeft, !settled.tasks.isEmpty {
            // Nobody would get them: others need not wait until their leases end.
            _ = await service.settle(settled.tasks.map { ($0.lease, .released) })
            settled.tasks = []
        }
        let verdicts = documents(settled.verdicts, on: outcomes)
        // The worker will send these outcomes again, so their tasks must not go to another worker meanwhile.
        for (outcome, verdict) in zip(outcomes, settled.verdicts) {
            if case .unavailable = verdict, wish.holding?.contains(outcome.lease) == false {
                wish.holding?.append(outcome.lease)
            }
        }
        if wish.wait > quietTime {
            request.mayBegin(with: json(LeasesDocument([], stopped: [], verdicts: verdicts)))
        }
        let answer: LeaseAnswer =
            settled.tasks.isEmpty
            ? await untilClientLeaves(request.client) { [service, wish] in await service.lease(wish) }
            : .tasks(settled.tasks, stopped: [])
        switch answer {
        case .tasks(let tasks, let stopped):
            if let problem = objection(to: .work) {
                _ = await service.settle(tasks.map { ($0.lease, .released) })
                throw problem
            }
            if confined != nil { gate?.handedOut.note(tasks) }
            let size = tasks.reduce(512) { $0 + 1024 + $1.spec.payload.count }
            return json(LeasesDocument(tasks, stopped: stopped, verdicts: verdicts), reserving: size)
        case .tooManyTypes: throw Problem.tooManyTypes
        case .unavailable(let reason):
            // What was said of outcomes must not be lost with it.
            guard verdicts.isEmpty else { return json(LeasesDocument([], stopped: [], verdicts: verdicts)) }
            throw Problem.unavailable("\(reason); try another node")
        }
    }

    private func documents(_ verdicts: [LeaseVerdict], on outcomes: [LeaseParser.Outcome]) -> [VerdictDocument] {
        zip(outcomes, verdicts).map { entry, verdict in
            switch verdict {
            case .settled(let isRecorded, let status, let next):
                VerdictDocument(entry.lease, isRecorded: isRecorded, status: status, next: next)
            case .unavailable(let reason): VerdictDocument(entry.lease, Problem.unavailable(reason).document)
            }
        }
    }

    /// `POST /api/leases/outcomes`
    func endLeases(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let outcomes = try LeaseParser.outcomes(request.body)
        try await requireWithinPatterns(outcomes.map(\.lease))
        let verdicts = documents(await service.settle(try await withinPatterns(outcomes)), on: outcomes)
        return json(VerdictsDocument(verdicts), reserving: 256 * (verdicts.count + 1))
    }

    private func workerLease(_ request: APIRequest) throws(Problem) -> WorkerLease {
        guard let lease = WorkerLease(request.parameter) else {
            throw Problem(
                .notFound, "\(quoted(request.parameter)) is not a valid lease ID; use one returned by POST /api/leases")
        }
        return lease
    }

    /// `POST /api/leases/{lease}/complete`, `fail`, `wait` and `release`
    func end(_ request: APIRequest, _ outcome: ([UInt8]) throws(Problem) -> LeaseOutcome) async throws -> Response {
        let lease = try workerLease(request)
        _ = try request.query([])
        if !request.body.isEmpty { _ = try BodyFormat.of(request.headers, allowsLines: false) }
        switch await service.settle(try await withinPatterns([(lease, try outcome(request.body))])).first {
        case .settled(let isRecorded, let status, let next):
            return json(VerdictDocument(lease, isRecorded: isRecorded, status: status, next: next))
        case .unavailable(let reason): throw Problem.unavailable(reason)
        case nil:
            throw Problem(
                .internalError,
                "an internal error occurred, and the attempt's result may not have been recorded; send the report again"
            )
        }
    }

    /// `POST /api/leases/{lease}/extend`
    func extendLease(_ request: APIRequest) async throws -> Response {
        let lease = try workerLease(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let silence = try LeaseParser.silence(request.body)
        guard let stopped = await service.extend([lease], by: silence) else {
            throw Problem.unavailable("the owner of task \(lease.attempt.id) is unreachable; try again")
        }
        if let reason = stopped.first?.reason { throw Problem.stopped(lease, reason) }
        return json(ExtendedLeaseDocument(lease: lease, silence: silence))
    }

    /// `POST /api/leases/{lease}/progress`
    func noteProgress(_ request: APIRequest) async throws -> Response {
        let lease = try workerLease(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let news = try LeaseParser.news(request.body, of: lease.attempt, at: clock())
        switch await service.note(news, of: lease) {
        case .noted: return json(NotedProgressDocument(lease))
        case .stop(let reason): throw Problem.stopped(lease, reason)
        case nil: throw Problem.unavailable("the owner of task \(lease.attempt.id) is unreachable; try again")
        }
    }
}

extension Problem {
    fileprivate static func stopped(_ lease: WorkerLease, _ reason: StoppedLease.Reason) -> Problem {
        Problem(
            .leaseLost,
            "the lease on task \(lease.attempt.id) is no longer valid (\(reason.name)); stop working on the task",
            id: lease.attempt.id)
    }
}
