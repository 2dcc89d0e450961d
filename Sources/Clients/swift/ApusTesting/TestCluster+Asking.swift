import Apus
package import Foundation

/// Answers what `Client` and `TaskContext` ask.
extension TestCluster: Cluster {
    package func ask(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
        wait: Duration
    ) async throws -> Data {
        try await once(method, path, body, headers: headers, within: limit)
    }

    package func once(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
    ) async throws -> Data {
        let steps = path.prefix { $0 != "?" }.split(separator: "/").dropFirst().map(String.init)
        let body = body ?? Data()
        switch (method, steps.first, steps.count) {
        case ("POST", "tasks", 1):
            let submission = try JSON.decoder().decode(TestSubmission.self, from: body)
            return try JSONEncoder().encode(["id": try submit(submission)])
        case ("POST", "tasks", 2) where steps[1] == "batch": return try submitAll(body)
        case ("POST", "tasks", 3) where steps[2] == "complete" || steps[2] == "fail":
            return try answer(try index(of: steps[1]), isFailure: steps[2] == "fail", body)
        case ("POST", "signals", 2): return try signal(steps[1].removingPercentEncoding ?? steps[1], body, path)
        case ("POST", "files", 1): return try store(body, path)
        case ("GET", "files", 2): return try file(steps[1])
        case ("POST", "leases", 3): return try note(body, of: steps[1])
        case ("GET", "tasks", 2):
            let index = try index(of: steps[1])
            if tasks[index].isOpen { await run() }
            // However long somebody waits: time stands still.
            if tasks[index].isOpen { throw WaitTimedOut(id: steps[1]) }
            return try JSONEncoder().encode(tasks[index].document)
        case ("DELETE", "tasks", 2):
            let index = try index(of: steps[1])
            if tasks[index].isOpen { tasks[index].status = .cancelled }
            return try JSONEncoder().encode(tasks[index].document)
        case ("GET", "schedules", 1):
            return try JSONEncoder().encode(["schedules": schedules.map { $0.document(since: start) }])
        case ("GET", "schedules", 2):
            return try JSONEncoder().encode(schedules[try index(ofSchedule: steps[1])].document(since: start))
        case ("PUT", "schedules", 2): return try set(try TestSchedule(steps[1], body, at: time))
        case ("DELETE", "schedules", 2):
            schedules.remove(at: try index(ofSchedule: steps[1]))
            return Data()
        default: throw Refused(status: 404, detail: "TestCluster does not support \(method) \(path)")
        }
    }

    func index(of id: String) throws -> Int {
        guard let index = tasks.firstIndex(where: { $0.id == id }) else {
            throw Refused(status: 404, detail: "task \(id) not found")
        }
        return index
    }

    // MARK: Submissions

    /// - Returns: the id of the task.
    private func submit(_ submission: TestSubmission) throws -> String {
        var submission = submission
        submission.metadata.merge(Trace.headers) { own, _ in own }
        try check(submission)
        var task = TestTask(submission, at: time, since: start)
        task.parents = try submission.dependsOn.map { try parent($0) }
        if let key = submission.key, let known = keys[key] { return known }
        let taker = try takeIn(&task)
        if taker == nil { tasks.append(task) }
        if let key = submission.key { keys[key] = taker ?? task.id }
        return taker ?? task.id
    }

    private func check(_ submission: TestSubmission) throws {
        guard submission.isWait || handlers.taskTypes.contains(submission.taskType) else {
            throw Refused(status: 422, detail: "no handler is registered for task type \"\(submission.taskType)\"")
        }
    }

    private func submitAll(_ body: Data) throws -> Data {
        struct Result: Encodable {
            struct Problem: Encodable {
                var status: Int
                var detail: String
            }
            var id: String?
            var error: Problem?
        }
        let results = try JSON.decoder().decode([TestSubmission].self, from: body).map { submission in
            do { return Result(id: try submit(submission)) } catch let error as Refused {
                return Result(error: Result.Problem(status: error.status, detail: error.detail))
            }
        }
        return try JSONEncoder().encode(["results": results])
    }

    private func note(_ body: Data, of lease: String) throws -> Data {
        guard let index = Int(lease), tasks.indices.contains(index), tasks[index].status == .processing else {
            throw Refused(status: 410, detail: "the attempt is no longer running")
        }
        let news = try JSONDecoder().decode([String: AnyJSON].self, from: body)
        if let checkpoint = news["checkpoint"] { tasks[index].checkpoint = checkpoint }
        return Data("{}".utf8)
    }

    // MARK: Schedules

    func index(ofSchedule name: String) throws -> Int {
        guard let index = schedules.firstIndex(where: { $0.name == name }) else {
            throw Refused(status: 404, detail: "schedule \"\(name)\" not found")
        }
        return index
    }

    private func set(_ schedule: TestSchedule) throws -> Data {
        try check(schedule.task)
        guard schedule.draft.interval ?? 1 >= 1 else {
            throw Refused(status: 422, detail: "/interval: must be at least 1 second")
        }
        if let known = schedules.firstIndex(where: { $0.name == schedule.name }) {
            if !schedules[known].isSame(as: schedule) { schedules[known] = schedule }
        } else {
            schedules.append(schedule)
            schedules.sort { $0.name < $1.name }
        }
        return try JSONEncoder().encode(schedules[try index(ofSchedule: schedule.name)].document(since: start))
    }

    /// A firing of a schedule, unless the task of an earlier one is in its way.
    func submit(by schedule: TestSchedule) {
        let open = tasks.indices.filter { tasks[$0].isOpen && tasks[$0].schedule == schedule.name }
        if schedule.draft.overlap == "skip", !open.isEmpty { return }
        if schedule.draft.overlap == "replace" { for index in open { tasks[index].status = .cancelled } }
        tasks.append(TestTask(schedule.task, at: time, since: start, by: schedule.name))
    }
}
