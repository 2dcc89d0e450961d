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
                    "Gives tasks to a worker, keeps those that it has, and tells it which it need not go on with.",
                parameters: [.worker], body: "LeaseRequest",
                answers: [
                    .init(
                        status: 200,
                        description: "At once if there is anything to tell, else when `wait` is over.", schema: "Leases"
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
                id: "endLeases", summary: "How attempts of a worker have ended, many at once.", body: "LeaseOutcomes",
                answers: [
                    .init(status: 200, description: "What became of each, in their order.", schema: "LeaseVerdicts")
                ],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: { try await $0.endLeases($1) }),
        end("complete", "The attempt has a result.", body: "LeaseResult") { body throws(Problem) in
            .completed(try LeaseParser.result(body))
        },
        end("fail", "The attempt has failed.", body: "LeaseError") { body throws(Problem) in
            .failed(try LeaseParser.failure(body))
        },
        end("wait", "The next attempt goes on later: no retry is used.", body: "LeaseWait") { body throws(Problem) in
            .waits(try LeaseParser.suspension(body))
        },
        end("release", "The attempt was not begun, or is to begin anew: no retry is used.", body: nil) { _ in .released
        },
        Route(
            method: .post, path: "/api/leases/{lease}/extend", scope: .work, patterns: .lease,
            operation: Operation(
                id: "extendLease", summary: "Says how long nobody may hear of the worker from now on.",
                parameters: [.lease], body: "LeaseExtension",
                answers: [.init(status: 200, description: "The worker has it for so long.", schema: "ExtendedLease")],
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
                    "Says how far the attempt is, and what the next one can go on from. It is a sign of life, too.",
                parameters: [.lease], body: "LeaseProgress",
                answers: [
                    .init(status: 200, description: "It is noted; a checkpoint is safe.", schema: "NotedProgress")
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
                answers: [.init(status: 200, description: "What became of it.", schema: "LeaseVerdict")],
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
            "What the worker says of itself, for people: a dictionary of RFC 9651. Members that are not known are ignored."
    )
    fileprivate static let lease = Self(
        name: "lease", place: "path", schema: ["type": "string"], description: "A lease, as the worker was given it.")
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
            throw Problem.unavailable("\(reason); ask another node")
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
            throw Problem(.notFound, "\(quoted(request.parameter)) is no lease: they come from POST /api/leases")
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
        case nil: throw Problem(.internalError, "the outcome got no answer")
        }
    }

    /// `POST /api/leases/{lease}/extend`
    func extendLease(_ request: APIRequest) async throws -> Response {
        let lease = try workerLease(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let silence = try LeaseParser.silence(request.body)
        guard let stopped = await service.extend([lease], by: silence) else {
            throw Problem.unavailable("the owner of task \(lease.attempt.id) cannot be asked now: try again")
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
        case nil: throw Problem.unavailable("the owner of task \(lease.attempt.id) cannot be asked now: try again")
        }
    }
}

extension Problem {
    fileprivate static func stopped(_ lease: WorkerLease, _ reason: StoppedLease.Reason) -> Problem {
        Problem(
            .leaseLost, "the worker need not go on with task \(lease.attempt.id): \(reason.name)", id: lease.attempt.id)
    }
}
