import Apus
import ApusTesting
import Foundation
import Logging
import Synchronization

/// A task whose handler is given by the test.
struct Job: TaskParameters {
    static let taskType = "job"
    static let options = TaskOptions(retry: .immediate)
    typealias Output = String

    static func isFinal(_ error: any Error) -> Bool { error is Fatal }
}

struct Outage: Error {}
struct Fatal: Error {}

/// Records the effects of a handler.
final class Effects: Sendable {
    private let names = Mutex<[String]>([])

    var all: [String] { names.withLock { $0 } }

    /// Returns how often the effect has now happened.
    @discardableResult func record(_ name: String) -> Int {
        names.withLock { names in
            names.append(name)
            return names.count { $0 == name }
        }
    }
}

/// One `Job` in a test cluster.
struct JobRun {
    let cluster: TestCluster
    let task: TaskHandle<Job>
    let effects = Effects()

    init(maxRetries: Int = 3, _ handler: @escaping @Sendable (TaskContext, Effects) async throws -> String) async throws
    {
        var handlers = Handlers()
        handlers.add(Job.self) { [effects] _, context in try await handler(context, effects) }
        cluster = TestCluster(handlers)
        task = try await cluster.client.submit(Job(), options: TaskOptions(maxRetries: maxRetries))
        await cluster.run()
    }

    var failureTypes: [String] { get async { await cluster.failures.map(\.type) } }
}

/// Answers each request with a function, and records it.
final class ScriptedNode: ClusterTransport {
    let requests = Mutex<[ClusterRequest]>([])
    private let respond: @Sendable (ClusterRequest) throws -> String

    init(_ respond: @escaping @Sendable (ClusterRequest) throws -> String = { _ in #"{"id": "1", "recorded": true}"# })
    {
        self.respond = respond
    }

    var bodies: [String] { requests.withLock { $0.map { String(decoding: $0.body ?? Data(), as: UTF8.self) } } }

    func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
        requests.withLock { $0.append(request) }
        return Data(try respond(request).utf8)
    }

    /// Runs one attempt of a `Job` for each entry of `members`, which completes the leased task's JSON.
    func run(
        _ handlers: Handlers, codec: PayloadCodec? = nil, isStopping: Bool = false, capturesLogs: Bool = false,
        _ members: String...
    )
        async throws -> [RawJSON]
    {
        let leases = members.map {
            """
            {"lease": "1", "task": {\($0.isEmpty ? "" : $0 + ",") "id": "1", "task_type": "job", "queue": "default", "attempt": 1,
              "token": "1", "timeout": 60, "metadata": {}, "parents": [], "payload": {}}}
            """
        }
        var logger = Logger(label: "test")
        logger.logLevel = .error
        let runner = AttemptRunner(
            handlers: handlers, client: Client(cluster: self, codec: codec), logger: logger, capturesLogs: capturesLogs)
        if isStopping { runner.stopFlag.set() }
        return try await runner.runTasks(in: Data(#"{"leases": [\#(leases.joined(separator: ","))]}"#.utf8)).map(
            RawJSON.init(validating:))
    }
}

func handlers(_ handler: @escaping @Sendable (TaskContext) async throws -> String) -> Handlers {
    var handlers = Handlers()
    handlers.add(Job.self) { _, context in try await handler(context) }
    return handlers
}
