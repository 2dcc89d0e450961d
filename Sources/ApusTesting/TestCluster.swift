public import Apus
import Foundation
import Logging

/// A cluster for tests of handlers: in memory, and its time stands still unless the test moves it.
///
///     let cluster = TestCluster(handlers)
///     let welcome = try await cluster.client.submit(SendWelcome(to: "ann@example.org"))
///     await cluster.run()                       // all that is due, and what comes of it
///     await cluster.advance(by: .seconds(60))   // retries, and tasks with a delay
///     #expect(try await welcome.result().messageID == "1")
///     #expect(await cluster.failures.isEmpty)
///
/// Parameters and results are written as JSON and read again, as with a real one. Tasks run one at a time, the most urgent first. Schedules
/// with an interval fire as time moves; with a cron expression, when the test calls `fire`. Unique keys, approvals, signals, files and
/// attempts that wait follow its time. Workflows and the limits of queues are what a real cluster is for.
public actor TestCluster {
    /// An attempt that has failed.
    public struct Failure: Sendable, Hashable {
        public let task: String
        public let taskType: String
        /// 1 is the first.
        public let attempt: Int
        /// A stable word, and what was thrown.
        public let type: String
        public let message: String
    }

    let handlers: Handlers
    private let logger: Logger
    var tasks: [TestTask] = []
    var schedules: [TestSchedule] = []
    /// The task that each idempotency key stands for.
    var keys: [String: String] = [:]
    /// The task that stands for each signal, and until when its value is kept.
    var signals: [String: (task: String, until: Duration?)] = [:]
    var files: [String: (content: Data, until: Duration)] = [:]
    /// The date when its time began.
    let start = Date()
    /// Since the beginning.
    public private(set) var time = Duration.zero
    /// In the order in which they came.
    public private(set) var failures: [Failure] = []

    public init(_ handlers: Handlers) {
        self.handlers = handlers
        logger = Logger(label: "apus.test")
    }

    /// Submits tasks to this cluster. Who waits for a result has all run that is due.
    public nonisolated var client: Client { Client(cluster: self) }

    /// Runs all that is due, and what comes of it.
    public func run() async { await advance(by: .zero) }

    /// The same, for as long as that takes: also what becomes due meanwhile.
    public func advance(by duration: Duration) async {
        let end = time + duration
        while !Task.isCancelled {
            let task = nextTask()
            let firing = schedules.indices.filter { schedules[$0].next != nil }.min { moment(of: $0) < moment(of: $1) }
            if let firing, moment(of: firing) <= end, moment(of: firing) <= task?.moment ?? end {
                time = max(time, moment(of: firing))
                submit(by: schedules[firing])
                schedules[firing].fire()
            } else if let task, task.moment <= end {
                time = max(time, task.moment)
                await run(task.index)
            } else {
                break
            }
        }
        time = max(time, end)
    }

    /// Has a schedule fire now, whenever it would by itself.
    ///
    /// - Throws: `Refused` if there is none of this name.
    public func fire(_ schedule: String) async throws {
        submit(by: schedules[try index(ofSchedule: schedule)])
        await run()
    }

    /// All tasks of a kind that were submitted, in their order.
    public func submitted<Parameters: TaskParameters>(_ type: Parameters.Type) throws -> [Parameters] {
        try tasks.filter { ([type.taskType] + type.formerTypes).contains($0.submission.taskType) }.map {
            try JSON.decoder().decode(type, from: JSONEncoder().encode($0.submission.payload))
        }
    }

    private func moment(of schedule: Int) -> Duration { schedules[schedule].next ?? .zero }

    private func nextTask() -> (index: Int, moment: Duration)? {
        let moments = tasks.indices.compactMap { index in
            tasks[index].moment(isWaiting: waits(tasks[index])).map { (index: index, moment: max($0, time)) }
        }
        return moments.min { a, b in
            (a.moment, -tasks[a.index].submission.priority, a.index)
                < (b.moment, -tasks[b.index].submission.priority, b.index)
        }
    }

    func parents(of task: TestTask) -> [TestTask] {
        task.parents.compactMap { id in tasks.first { $0.id == id } }
    }

    private func waits(_ task: TestTask) -> Bool {
        task.isAtItsTurn || parents(of: task).contains(where: \.isOpen) || isSuspended(task) || isBehindAnother(task)
    }

    /// Runs a task, and those that its handler gets together with it.
    private func run(_ index: Int) async {
        let type = tasks[index].submission.taskType
        let company = tasks.indices.lazy.filter { [self] other in
            other != index && tasks[other].submission.taskType == type && !waits(tasks[other])
                && tasks[other].moment(isWaiting: false).map { $0 <= time } == true
        }
        let leased = ([index] + company.prefix(handlers.chunk(of: type) - 1)).filter { begin($0) }.map { index in
            Data(#"{"lease":"\#(index)","task":"#.utf8) + tasks[index].leased(after: parents(of: tasks[index]))
                + Data("}".utf8)
        }
        let answer =
            Data(#"{"leases":["#.utf8) + Data(leased.joined(separator: Data(",".utf8))) + Data(#"],"stop":[]}"#.utf8)
        do {
            for end in try await handlers.run(answer, at: self, logger, isAll: true) {
                take(try JSONDecoder().decode(End.self, from: end))
            }
        } catch {
            preconditionFailure("a task that was accepted can be read: \(error)")
        }
    }

    /// False: it ends without an attempt.
    private func begin(_ index: Int) -> Bool {
        tasks[index].expire(at: time)
        guard tasks[index].isOpen else { return false }
        let failed = parents(of: tasks[index]).first { $0.status != .completed }
        if let failed, tasks[index].submission.onDependencyFailure != "run" {
            tasks[index].giveUp(since: failed)
            return false
        }
        guard !tasks[index].submission.isWait else {
            tasks[index].isAtItsTurn = true
            tasks[index].expiry = tasks[index].expiry ?? tasks[index].submission.expiresIn.map { time + .seconds($0) }
            return false
        }
        resume(index)
        tasks[index].attempt += 1
        tasks[index].status = .processing
        return true
    }

    private func take(_ end: End) {
        guard let index = Int(end.lease), tasks[index].status == .processing else { return }
        var error = end.error
        if let wait = end.wait {
            error = suspend(index, wait)
            if error == nil { return }
        }
        if let error {
            let task = tasks[index]
            failures.append(
                Failure(
                    task: task.id, taskType: task.submission.taskType, attempt: task.attempt, type: error.type,
                    message: error.message))
            tasks[index].fail(error, at: time)
        } else if end.release == true {
            tasks[index].status = .pending
        } else {
            tasks[index].status = .completed
            tasks[index].result = end.result ?? .null
        }
    }
}
