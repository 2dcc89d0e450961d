public import Apus
import Foundation
import Logging

/// An in-memory cluster for testing handlers, with a virtual clock that only the test advances.
///
///     let cluster = TestCluster(handlers)
///     let welcome = try await cluster.client.submit(SendWelcome(to: "ann@example.org"))
///     await cluster.run()                       // runs the tasks that are due
///     await cluster.advance(by: .seconds(60))   // runs retries and delayed tasks
///     #expect(try await welcome.result().messageID == "1")
///     #expect(await cluster.failures.isEmpty)
///
/// Payloads and results make a round trip through JSON, as in a real cluster. Tasks run one at a time, highest priority
/// first. Interval schedules fire as the clock advances, and cron schedules fire when the test calls `fire(_:)`.
/// Deduplication keys, approvals, signals, files, sleeps and suspended tasks all follow the virtual clock. To test workflows or
/// queue limits, use a real cluster.
public actor TestCluster {
    /// A failed attempt.
    public struct Failure: Sendable, Hashable {
        /// The ID of the task.
        public let task: String
        /// The name of the task type.
        public let taskType: String
        /// The attempt number, starting at 1.
        public let attempt: Int
        /// The machine-readable error type.
        public let type: String
        /// The description of the error that the handler threw.
        public let message: String
    }

    let handlers: Handlers
    private let logger: Logger
    var tasks: [TestTask] = []
    var schedules: [TestSchedule] = []
    /// The task ID for each idempotency key.
    var keys: [String: String] = [:]
    /// The signals by name: the ID of the task that represents each signal, and the virtual time at which its value
    /// expires. The time is nil until the signal is sent.
    var signals: [String: (task: String, until: Duration?)] = [:]
    var files: [String: (content: Data, until: Duration?)] = [:]
    /// The real date that corresponds to virtual time zero.
    let start = Date()
    /// The virtual time that has elapsed since the cluster was created.
    public private(set) var time = Duration.zero
    /// All failed attempts, in the order in which they failed.
    public private(set) var failures: [Failure] = []

    /// Creates an empty cluster that runs these handlers.
    public init(_ handlers: Handlers) {
        self.handlers = handlers
        logger = Logger(label: "apus.test")
    }

    /// A client for this cluster. Waiting for a result first runs all tasks that are due.
    public nonisolated var client: Client { Client(cluster: self) }

    /// Runs all tasks that are due, including tasks that they submit, without advancing the clock.
    public func run() async { await advance(by: .zero) }

    /// Advances the clock, and runs tasks and schedules as they become due.
    public func advance(by duration: Duration) async {
        let end = time + duration
        while !Task.isCancelled {
            applyDeferredUniqueKeys()
            let task = nextDueTask()
            let firing = schedules.indices.filter { schedules[$0].next != nil }.min {
                nextFiringTime(ofScheduleAt: $0) < nextFiringTime(ofScheduleAt: $1)
            }
            if let firing, nextFiringTime(ofScheduleAt: firing) <= end,
                nextFiringTime(ofScheduleAt: firing) <= task?.moment ?? end
            {
                time = max(time, nextFiringTime(ofScheduleAt: firing))
                submitRun(of: schedules[firing])
                schedules[firing].advanceNextFiring()
            } else if let task, task.moment <= end {
                time = max(time, task.moment)
                await runTask(at: task.index)
            } else {
                break
            }
        }
        time = max(time, end)
    }

    /// Fires a schedule immediately, and runs all tasks that are due.
    ///
    /// - Throws: `Refused` if the schedule does not exist.
    public func fire(_ schedule: String) async throws {
        submitRun(of: schedules[try index(ofSchedule: schedule)])
        await run()
    }

    /// Returns the payloads of all submitted tasks of a type, in the order of submission.
    public func submitted<Parameters: TaskParameters>(_ type: Parameters.Type) throws -> [Parameters] {
        try tasks.filter { ([type.taskType] + type.formerTypes).contains($0.submission.taskType) }.map {
            try $0.submission.payload.decode(type)
        }
    }

    private func nextFiringTime(ofScheduleAt schedule: Int) -> Duration { schedules[schedule].next ?? .zero }

    private func nextDueTask() -> (index: Int, moment: Duration)? {
        let candidates = tasks.indices.compactMap { index in
            tasks[index].nextEventTime(isBlocked: isBlocked(tasks[index])).map { (index: index, moment: max($0, time)) }
        }
        return candidates.min { a, b in
            (a.moment, -tasks[a.index].submission.priority, a.index)
                < (b.moment, -tasks[b.index].submission.priority, b.index)
        }
    }

    func parents(of task: TestTask) -> [TestTask] {
        task.parents.compactMap { id in tasks.first { $0.id == id } }
    }

    private func isBlocked(_ task: TestTask) -> Bool {
        task.isAwaitingCompletion || parents(of: task).contains(where: \.isUnfinished) || isSuspended(task)
            || task.mergedInto != nil || isBlockedByUniqueKey(task)
    }

    /// Runs a task, together with the other due tasks that belong in its chunk.
    private func runTask(at index: Int) async {
        let type = tasks[index].submission.taskType
        let chunkCandidates = tasks.indices.lazy.filter { [self] other in
            other != index && tasks[other].submission.taskType == type && !isBlocked(tasks[other])
                && tasks[other].nextEventTime(isBlocked: false).map { $0 <= time } == true
        }
        let leased = ([index] + chunkCandidates.prefix(handlers.chunkSize(forTaskType: type) - 1)).filter {
            startAttempt($0)
        }
        .map { index in
            Data(#"{"lease":"\#(index)","task":"#.utf8)
                + tasks[index].encodedLease(parents: parents(of: tasks[index]))
                + Data("}".utf8)
        }
        let response =
            Data(#"{"leases":["#.utf8) + Data(leased.joined(separator: Data(",".utf8))) + Data(#"],"stop":[]}"#.utf8)
        do {
            let runner = AttemptRunner(handlers: handlers, client: client, logger: logger)
            for end in try await runner.runTasks(in: response, isLastBatch: true) {
                applyOutcome(try JSON.decode(OutcomeBody.self, from: end))
            }
        } catch {
            preconditionFailure("cannot decode a task that was already accepted: \(error)")
        }
    }

    /// Starts an attempt. Returns false if no handler should run: the task has expired, a dependency has failed, or the
    /// task awaits external completion.
    private func startAttempt(_ index: Int) -> Bool {
        tasks[index].expireIfDue(at: time)
        guard tasks[index].isUnfinished else { return false }
        let failed = parents(of: tasks[index]).first { $0.status != .completed }
        if let failed, tasks[index].submission.onDependencyFailure != "run" {
            tasks[index].failOrCancel(becauseOfDependency: failed)
            return false
        }
        guard !tasks[index].submission.awaitsExternalCompletion else {
            tasks[index].isAwaitingCompletion = true
            tasks[index].expiry = tasks[index].expiry ?? tasks[index].submission.expiresIn.map { time + .seconds($0) }
            return false
        }
        resumeTask(at: index)
        tasks[index].attempt += 1
        tasks[index].status = .processing
        return true
    }

    private func applyOutcome(_ end: OutcomeBody) {
        guard let index = Int(end.lease), tasks[index].status == .processing else { return }
        var error = end.error
        if let wait = end.wait {
            error = suspendTask(at: index, request: wait)
            if error == nil { return }
        }
        if let error {
            let task = tasks[index]
            failures.append(
                Failure(
                    task: task.id, taskType: task.submission.taskType, attempt: task.attempt, type: error.type,
                    message: error.message))
            tasks[index].recordFailure(error, at: time)
        } else if end.release == true {
            tasks[index].status = .pending
        } else {
            tasks[index].status = .completed
            tasks[index].result = end.result ?? .null
        }
    }
}
