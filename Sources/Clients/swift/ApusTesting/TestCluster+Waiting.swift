import Apus
import Foundation

/// Implements `Approval` tasks, signals, uploaded files and suspended tasks in the test cluster.
extension TestCluster {
    private static let defaultSignalTTL = Duration.seconds(7 * 86_400)
    private static let maxFileBytes = 12_000_000

    /// Returns the ID of the task that an entry of `depends_on` refers to.
    func taskID(forDependency entry: RawJSON) throws -> String {
        if let id = entry.string { return tasks[try index(ofTask: id)].id }
        guard let name = entry["signal"]?.string else {
            throw Refused(status: 422, detail: "/depends_on: must contain only task IDs and signals")
        }
        return try findOrCreateTask(forSignal: name)
    }

    /// Returns the ID of the internal task that represents a signal. Creates that task if the signal has expired, or if
    /// nothing has waited for it or sent it yet.
    private func findOrCreateTask(forSignal name: String) throws -> String {
        guard (1...200).contains(name.utf8.count) else {
            throw Refused(status: 422, detail: "a signal name must be 1 to 200 bytes long")
        }
        if let known = signals[name], known.until.map({ time < $0 }) ?? true { return known.task }
        let body = try JSON.encode(["task_type": Approval<NoOutput>.taskType])
        let task = TestTask(try JSON.decode(TestSubmission.self, from: body), at: time, since: start)
        tasks.append(task)
        signals[name] = (task.id, nil)
        return task.id
    }

    /// Returns the `ttl` query parameter, or nil if the path has none.
    private static func ttlParameter(in path: String) -> Duration? {
        URLComponents(string: path)?.queryItems?.first { $0.name == "ttl" }?.value.flatMap { Int($0) }.map {
            .seconds($0)
        }
    }

    func sendSignal(named name: String, value: Data, requestPath path: String) throws -> Data {
        let index = try index(ofTask: try findOrCreateTask(forSignal: name))
        if tasks[index].isUnfinished {
            signals[name]?.until = time + (Self.ttlParameter(in: path) ?? Self.defaultSignalTTL)
        }
        return try finishApprovalTask(
            at: index, isFailure: false, requestBody: Data(#"{"result":"#.utf8) + value + Data("}".utf8))
    }

    func finishApprovalTask(at index: Int, isFailure: Bool, requestBody body: Data) throws -> Data {
        let task = tasks[index]
        guard task.submission.awaitsExternalCompletion else {
            throw Refused(
                status: 409,
                detail: "task \(task.id) is run by a handler; only apus.wait tasks can be completed or failed manually")
        }
        guard task.isUnfinished else { return try JSON.encode(["recorded": false]) }
        let toleratesFailures = task.submission.onDependencyFailure == "run"
        guard parents(of: task).allSatisfy({ toleratesFailures ? !$0.isUnfinished : $0.status == .completed }) else {
            throw Refused(status: 409, detail: "task \(task.id) is still waiting for its dependencies")
        }
        if isFailure {
            let fields = try JSON.decode([String: String].self, from: body)
            tasks[index].error = OutcomeBody.Failure(
                type: fields["type"] ?? "rejected", message: fields["message"] ?? "", retryable: false)
        } else {
            tasks[index].result = try JSON.decode([String: RawJSON].self, from: body)["result"] ?? .null
        }
        tasks[index].status = isFailure ? .failed : .completed
        return try JSON.encode(["recorded": true])
    }

    // MARK: Files

    /// - Parameter lease: The lease of the task to which the file belongs. Such a file does not expire.
    func storeFile(_ content: Data, requestPath path: String, lease: String?) throws -> Data {
        guard content.count <= Self.maxFileBytes else {
            throw Refused(status: 413, detail: "a file must be at most \(Self.maxFileBytes) bytes")
        }
        let id = UUID().uuidString.lowercased()
        let task = try lease.map { tasks[try index(ofLease: $0)].id }
        files[id] = (content, task == nil ? time + (Self.ttlParameter(in: path) ?? .seconds(86_400)) : nil)
        return try JSON.encode(["id": id, "task": task])
    }

    func readFile(withID id: String) throws -> Data {
        guard let file = files[id] else { throw Refused(status: 404, detail: "file \(id) not found") }
        guard file.until.map({ time < $0 }) ?? true else {
            throw Refused(status: 410, detail: "file \(id) has expired")
        }
        return file.content
    }

    // MARK: Suspension

    /// Suspends a task as its handler requested. Returns nil on success, or the reason why the task cannot wait.
    func suspendTask(at index: Int, request: SuspensionBody) -> OutcomeBody.Failure? {
        var awaited: [TestTask.Document] = []
        do {
            if let checkpoint = request.checkpoint { try tasks[index].setCheckpoint(checkpoint) }
            for id in request.tasks { awaited.append(TestTask.Document(id: tasks[try self.index(ofTask: id)].id)) }
            for name in request.signals {
                awaited.append(TestTask.Document(id: try findOrCreateTask(forSignal: name), signal: name))
            }
        } catch {
            return OutcomeBody.Failure(type: "cannot_wait", message: "\(error)", retryable: false)
        }
        let until = request.seconds.map { time + .seconds($0) }
        if !awaited.isEmpty {
            tasks[index].suspension = (awaited, request.any, until)
        } else if let until {
            tasks[index].due = until
        } else {
            return OutcomeBody.Failure(
                type: "cannot_wait", message: "a wait needs a delay, a task or a signal", retryable: false)
        }
        tasks[index].suspensionCount += 1
        tasks[index].status = .pending
        return nil
    }

    func isSuspended(_ task: TestTask) -> Bool {
        guard let suspension = task.suspension else { return false }
        let finishedCount = suspension.awaited.count { currentOutcome(of: $0).status != nil }
        return finishedCount < (suspension.isAny ? 1 : suspension.awaited.count)
    }

    /// Ends a task's suspension, and records the current outcomes of the awaited tasks for all later attempts.
    func resumeTask(at index: Int) {
        let outcomes = (tasks[index].suspension?.awaited ?? []).map { currentOutcome(of: $0) }
        tasks[index].awaited += outcomes
        tasks[index].suspension = nil
    }

    private func currentOutcome(of awaited: TestTask.Document) -> TestTask.Document {
        guard var document = tasks.first(where: { $0.id == awaited.id && !$0.isUnfinished })?.document else {
            return awaited
        }
        document.signal = awaited.signal
        return document
    }
}
