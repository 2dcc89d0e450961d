import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The dead letters: tasks that have failed for good.
extension API {
    /// `GET /api/dead-letters`
    func letters(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(["queue", "task_type", "age", "error", "limit", "cursor"])
        var query = try letterQuery(parameters)
        try readPage(parameters, into: &query)
        let page = await service.tasks(query)
        return json(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// `GET /api/dead-letters/groups`
    func letterGroups(_ request: APIRequest) async throws -> Response {
        let query = try letterQuery(try request.query(["queue", "task_type", "age", "error"]))
        let document = LetterGroupsDocument(await service.letterGroups(query))
        return json(document, reserving: 256 + 512 * document.groups.count)
    }

    /// `GET /api/dead-letters/{id}`
    func letter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let task = try await ask(about: id, gone: goneLetter(id)) { try await service.task(id, wait: nil).get() }
        guard task.status == .failed else {
            throw Problem(.notFound, "task \(id) is \(task.status.name): it is no dead letter", id: id)
        }
        return json(TaskDocument(task), reserving: 1024 + task.spec.payload.count)
    }

    func goneLetter(_ id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) is no dead letter any more: no ledger keeps it", id: id)
    }

    /// `POST /api/dead-letters/{id}/retry`
    func retryLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        // What ended otherwise is no dead letter, though it could be run again.
        if case .found(let task) = await service.task(id, wait: nil), task.status.isFinal, task.status != .failed {
            throw Problem(.wrongState, "task \(id) is \(task.status.name): it is no dead letter", id: id)
        }
        return try await carryOut(.retry, for: id)
    }

    /// `POST /api/dead-letters/{id}/purge`
    func purgeLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        return try await carryOut(.purge, for: id)
    }

    /// `POST /api/dead-letters/retry`
    func retryLetters(_ request: APIRequest) async throws -> Response { try await sweep(request, isPurge: false) }

    /// `POST /api/dead-letters/purge`
    func purgeLetters(_ request: APIRequest) async throws -> Response { try await sweep(request, isPurge: true) }

    private func sweep(_ request: APIRequest, isPurge: Bool) async throws -> Response {
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        switch try LetterFilterParser.parse(request.body, isPurge: isPurge) {
        case .fitting(let sweep): return json(SweepDocument(await service.sweepLetters(sweep), isPurge: isPurge))
        case .these(let ids): return json(await carryOut(isPurge ? .purge : .retry, for: ids))
        }
    }

    private func carryOut(_ wish: TaskWish, for ids: [TaskID]) async -> SweepDocument {
        var document = SweepDocument(SweepOutcome(done: 0, left: 0, missing: []), isPurge: wish == .purge)
        for id in ids {
            // What ended otherwise is no dead letter, though it could be run again.
            if wish == .retry, case .found(let task) = await service.task(id, wait: nil), task.status != .failed {
                document.skipped?.append(id)
                continue
            }
            // Dropped: the client is told that it was skipped.
            switch try? await service.carryOut(wish, for: id) {
            case .done: document.count += 1
            case .refused(.full, _): document.left += 1
            case .refused, nil: document.skipped?.append(id)
            }
        }
        return document
    }
}
