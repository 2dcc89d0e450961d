package import Apus
package import Foundation

/// Handles the API requests of `Client` and `TaskContext`.
extension TestCluster: ClusterTransport {
    package var unixMilliseconds: Int64 {
        Int64(start.timeIntervalSince1970 * 1000) + Int64((time.seconds * 1000).rounded())
    }

    package func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
        let (method, path, body) = (request.method, request.path, request.body ?? Data())
        let segments = path.prefix { $0 != "?" }.split(separator: "/").dropFirst().map(String.init)
        switch (method, segments.first, segments.count) {
        case ("POST", "tasks", 1):
            let submission = try JSON.decode(TestSubmission.self, from: body)
            return try JSON.encode(["id": try submit(submission)])
        case ("POST", "tasks", 2) where segments[1] == "batch": return try submitBatch(requestBody: body)
        case ("POST", "tasks", 3) where segments[2] == "complete" || segments[2] == "fail":
            return try finishApprovalTask(
                at: try index(ofTask: segments[1]), isFailure: segments[2] == "fail", requestBody: body)
        case ("POST", "signals", 2):
            return try sendSignal(
                named: segments[1].removingPercentEncoding ?? segments[1], value: body, requestPath: path)
        case ("POST", "files", 1): return try storeFile(body, requestPath: path, lease: request.headers["Apus-Lease"])
        case ("GET", "files", 2): return try readFile(withID: segments[1])
        case ("POST", "leases", 3): return try saveCheckpoint(requestBody: body, forLease: segments[1])
        case ("GET", "tasks", 2):
            let index = try index(ofTask: segments[1])
            if tasks[index].isUnfinished { await run() }
            // Time out immediately instead of waiting. All due tasks have run, and only the test advances the virtual
            // clock, so waiting cannot make this task finish.
            if tasks[index].isUnfinished { throw WaitTimedOut(id: segments[1]) }
            return try JSON.encode(tasks[index].document)
        case ("DELETE", "tasks", 2):
            let index = try index(ofTask: segments[1])
            if tasks[index].isUnfinished { tasks[index].status = .cancelled }
            return try JSON.encode(tasks[index].document)
        case ("GET", "schedules", 1):
            return try JSON.encode(["schedules": schedules.map { $0.apiDocument(clockStart: start) }])
        case ("GET", "schedules", 2):
            return try JSON.encode(
                schedules[try index(ofSchedule: segments[1])].apiDocument(clockStart: start))
        case ("PUT", "schedules", 2): return try createOrReplaceSchedule(try TestSchedule(segments[1], body, at: time))
        case ("DELETE", "schedules", 2):
            schedules.remove(at: try index(ofSchedule: segments[1]))
            return Data()
        default: throw Refused(status: 404, detail: "TestCluster does not support \(method) \(path)")
        }
    }

    func index(ofTask id: String) throws -> Int {
        guard let index = tasks.firstIndex(where: { $0.id == id }) else {
            throw Refused(status: 404, detail: "task \(id) not found")
        }
        return index
    }

    // MARK: Submissions

    /// Adds a task, or merges it into an existing one, and returns the task's ID.
    private func submit(_ submission: TestSubmission) throws -> String {
        var submission = submission
        submission.metadata.merge(TracePropagation.headers) { own, _ in own }
        try validateTaskType(submission)
        var task = TestTask(submission, at: time, since: start)
        task.parents = try submission.dependsOn.map { try taskID(forDependency: $0) }
        if let key = submission.key, let known = keys[key] { return known }
        let uniqueKey = try submission.uniqueKey()
        if !task.parents.isEmpty, let unique = submission.unique {
            guard unique.onRepeat == "keep" else {
                throw Refused(status: 422, detail: "/unique/on_repeat: must be \"keep\" in a task with dependencies")
            }
            task.deferredUniqueKey = uniqueKey
        }
        applyDeferredUniqueKeys()
        let mergedID = task.parents.isEmpty ? merge(&task, intoTaskWithUniqueKey: uniqueKey) : nil
        if mergedID == nil { tasks.append(task) }
        if let key = submission.key { keys[key] = mergedID ?? task.id }
        return mergedID ?? task.id
    }

    private func validateTaskType(_ submission: TestSubmission) throws {
        guard submission.awaitsExternalCompletion || handlers.taskTypes.contains(submission.taskType) else {
            throw Refused(status: 422, detail: "no handler is registered for task type \"\(submission.taskType)\"")
        }
    }

    private func submitBatch(requestBody body: Data) throws -> Data {
        struct Result: Encodable {
            struct Problem: Encodable {
                var status: Int
                var detail: String
            }
            var id: String?
            var error: Problem?
        }
        let results = try JSON.decode([TestSubmission].self, from: body).map { submission in
            do { return Result(id: try submit(submission)) } catch let error as Refused {
                return Result(error: Result.Problem(status: error.status, detail: error.detail))
            }
        }
        return try JSON.encode(["results": results])
    }

    private func saveCheckpoint(requestBody body: Data, forLease lease: String) throws -> Data {
        let index = try index(ofLease: lease)
        if let checkpoint = RawJSON(unchecked: body)["checkpoint"] { try tasks[index].setCheckpoint(checkpoint) }
        return Data("{}".utf8)
    }

    func index(ofLease lease: String) throws -> Int {
        guard let index = Int(lease), tasks.indices.contains(index), tasks[index].status == .processing else {
            throw Refused(status: 410, detail: "the attempt is no longer running")
        }
        return index
    }

    // MARK: Schedules

    func index(ofSchedule name: String) throws -> Int {
        guard let index = schedules.firstIndex(where: { $0.name == name }) else {
            throw Refused(status: 404, detail: "schedule \"\(name)\" not found")
        }
        return index
    }

    private func createOrReplaceSchedule(_ schedule: TestSchedule) throws -> Data {
        try validateTaskType(schedule.task)
        guard schedule.definition.interval ?? 1 >= 1 else {
            throw Refused(status: 422, detail: "/interval: must be at least 1 second")
        }
        guard (schedule.task.unique?.onRepeat ?? "keep") == "keep" else {
            throw Refused(status: 422, detail: "/task/unique/on_repeat: must be \"keep\" in a schedule")
        }
        if let known = schedules.firstIndex(where: { $0.name == schedule.name }) {
            if !schedules[known].hasSameDefinition(as: schedule) { schedules[known] = schedule }
        } else {
            schedules.append(schedule)
            schedules.sort { $0.name < $1.name }
        }
        return try JSON.encode(schedules[try index(ofSchedule: schedule.name)].apiDocument(clockStart: start))
    }

    /// Submits the task for one run of a schedule, applying the schedule's overlap policy.
    func submitRun(of schedule: TestSchedule) {
        let unfinished = tasks.indices.filter { tasks[$0].isUnfinished && tasks[$0].schedule == schedule.name }
        if schedule.definition.overlap == "skip", !unfinished.isEmpty { return }
        if schedule.definition.overlap == "replace" { for index in unfinished { tasks[index].status = .cancelled } }
        var task = TestTask(schedule.task, at: time, since: start, by: schedule.name)
        if merge(&task, intoTaskWithUniqueKey: schedule.uniqueKey) == nil { tasks.append(task) }
    }
}
