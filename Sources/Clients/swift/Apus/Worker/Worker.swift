import Dispatch
import Foundation
public import Logging
import Synchronization

/// Leases tasks from a cluster and runs their handlers. A worker receives tasks from all nodes, whichever node it
/// connects to.
///
///     var handlers = Handlers()
///     handlers.add(Resize.self) { task, context in try await resize(task.path) }
///     try await Worker("http://127.0.0.1:8000", handlers: handlers).runUntilSignal()
///
/// The `run()` method satisfies the `Service` protocol of Swift Service Lifecycle.
public struct Worker: Sendable {
    let nodes: HTTPTransport
    private(set) var handlers: Handlers
    private(set) var slots: Int
    let queues: [String]
    let logger: Logger
    /// The worker's name, matching `[a-z0-9][a-z0-9._-]*`. A random suffix makes it unique to the process. The default
    /// is the host name and process ID.
    public var name: String?
    /// The application name and version shown in worker lists, such as `shop 41`.
    public var app: String?
    /// How long the worker may be unreachable before its tasks are reassigned. Leases are renewed automatically, so
    /// handlers can run for longer.
    public var leaseDuration = Duration.seconds(30)
    /// How long running handlers have to finish during a graceful shutdown.
    public var shutdownTimeout = Duration.seconds(25)

    /// Creates a worker. Call `run()` or `runUntilSignal()` to start it.
    ///
    /// - Parameters:
    ///   - nodes: Node URLs such as `http://127.0.0.1:8000`. The default is the `APUS_URL` environment variable.
    ///   - token: The API token, if the cluster requires one. The default is the `APUS_TOKEN` environment variable.
    ///   - handlers: The handlers of the task types to run.
    ///   - slots: The maximum number of tasks to run concurrently.
    ///   - queues: The queues to take tasks from. The default is all queues.
    ///   - logger: The logger for the worker and its handlers.
    public init(
        _ nodes: String..., token: String? = nil, handlers: Handlers, slots: Int = 4, queues: [String] = [],
        logger: Logger = Logger(label: "apus.worker")
    ) {
        precondition(slots > 0, "a worker needs at least one slot")
        precondition(!handlers.taskTypes.isEmpty, "a worker needs at least one handler")
        self.nodes = HTTPTransport(nodes, token: token)
        self.handlers = handlers
        self.slots = slots
        self.queues = queues
        self.logger = logger
    }

    /// Runs the worker until the calling Swift task is cancelled, and then shuts down gracefully.
    ///
    /// During the shutdown, the worker leases no new tasks and waits up to `shutdownTimeout` for running handlers.
    ///
    /// - Throws: `Refused` if the cluster rejects the worker, for example because of an invalid task type name.
    public func run() async throws { try await run(workersByChunkSize.map { WorkerSession(of: $0) }) }

    private func run(_ sessions: [WorkerSession]) async throws {
        // Run the sessions in an unstructured Swift task, which does not inherit the caller's cancellation. Running
        // handlers can then finish during the shutdown.
        let work = Task { try await runSessions(sessions) }
        try await withTaskCancellationHandler {
            try await work.value
        } onCancel: {
            Task { for session in sessions { await session.stop(within: shutdownTimeout) } }
        }
    }

    /// Copies of this worker that divide its handlers among them. One copy has the ordinary handlers. The handlers that
    /// process several tasks per call get one copy per chunk size, with one slot for each task of a chunk. Chunks
    /// therefore never use the slots of ordinary tasks.
    private var workersByChunkSize: [Worker] {
        var single = self
        single.handlers = handlers.keepingHandlers { $0.chunkSize == 1 }
        let chunked = Set(handlers.registrations.values.map(\.chunkSize)).filter { $0 > 1 }.sorted().map { chunk in
            var worker = self
            worker.handlers = handlers.keepingHandlers { $0.chunkSize == chunk }
            worker.slots = chunk
            return worker
        }
        return (single.handlers.taskTypes.isEmpty ? [] : [single]) + chunked
    }

    /// Runs the sessions until all have stopped. If one fails, the others shut down gracefully.
    private func runSessions(_ sessions: [WorkerSession]) async throws {
        let failure = await withTaskGroup(of: (any Error)?.self) { group in
            for session in sessions {
                group.addTask {
                    do { try await session.run() } catch { return error }
                    return nil
                }
            }
            var failure: (any Error)?
            for await error in group {
                guard let error else { continue }
                failure = failure ?? error
                for session in sessions { await session.stop(within: shutdownTimeout) }
            }
            return failure
        }
        if let failure { throw failure }
    }

    /// Runs the worker until SIGTERM or SIGINT, and then shuts down gracefully. A second signal interrupts the running
    /// handlers, and exits the process within half a second.
    public func runUntilSignal() async throws {
        let sessions = workersByChunkSize.map { WorkerSession(of: $0) }
        let running = Task { try await run(sessions) }
        let hasReceivedSignal = Atomic(false)
        let exitCode = Atomic<Int32>(0)
        let sources = [SIGTERM, SIGINT].map { number in
            signal(number, SIG_IGN)
            let source = DispatchSource.makeSignalSource(signal: number)
            source.setEventHandler {
                guard hasReceivedSignal.exchange(true, ordering: .relaxed) else { return running.cancel() }
                exitCode.store(128 + number, ordering: .relaxed)
                Task { for session in sessions { await session.stop(within: .zero) } }
                // A dispatch timer fires even if handlers block every thread of the cooperative pool.
                DispatchQueue.global().asyncAfter(deadline: .now() + .milliseconds(400)) { Self.exitNow(128 + number) }
            }
            source.resume()
            return source
        }
        try await running.value
        if case let code = exitCode.load(ordering: .relaxed), code != 0 { Self.exitNow(code) }
        for source in sources { source.cancel() }
    }

    private static func exitNow(_ code: Int32) -> Never {
        fflush(nil)
        _exit(code)
    }
}
