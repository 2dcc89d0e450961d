public import Logging

#if ServiceLifecycle
public import ServiceLifecycle

extension Worker: Service {}
#endif

/// Leases tasks from a cluster and runs their handlers. A worker receives tasks from all nodes, whichever node it
/// connects to.
///
///     var handlers = Handlers()
///     handlers.add(Resize.self) { task, context in try await resize(task.path) }
///     try await Worker("http://127.0.0.1:8000", handlers: handlers).runUntilSignal()
///
/// With the package trait `ServiceLifecycle`, a worker is a `Service`.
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
    /// Decodes payloads, and encodes results, checkpoints and the tasks that handlers submit. The default is no codec.
    public var codec: PayloadCodec?
    /// Whether a failed attempt is stored with the last lines of its `TaskContext.logger`. Anyone who may read the task
    /// can read them, unless `codec` encodes them. The default is false, because logs can hold secrets.
    public var capturesLogs = false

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

    /// Runs the worker until the calling Swift task is cancelled or its `ServiceGroup` shuts down, and then shuts down
    /// gracefully.
    ///
    /// During the shutdown, the worker leases no new tasks and waits up to `shutdownTimeout` for running handlers.
    ///
    /// - Throws: `Refused` if the cluster rejects the worker, for example because of an invalid task type name.
    public func run() async throws { try await run(makeSessions()) }

    /// Like `run()`, but SIGTERM or SIGINT also starts the shutdown. A second signal interrupts the running handlers,
    /// and exits the process within half a second. The previous signal actions are restored afterward.
    public func runUntilSignal() async throws {
        let sessions = makeSessions()
        try await Shutdown.handlingSignals(
            stop: { Self.stop(sessions, within: shutdownTimeout) }, interrupt: { Self.stop(sessions, within: .zero) },
            during: { try await run(sessions) })
    }

    private func run(_ sessions: [WorkerSession]) async throws {
        try await Shutdown.run {
            try await runSessions(sessions)
        } stop: {
            Self.stop(sessions, within: shutdownTimeout)
        }
    }

    private static func stop(_ sessions: [WorkerSession], within timeout: Duration) {
        for session in sessions { Task.onLibraryThread { await session.stop(within: timeout) } }
    }

    private func makeSessions() -> [WorkerSession] {
        let client = Client(cluster: nodes, codec: codec)
        let limit = RunLimit()
        return workersByChunkSize.map { WorkerSession(of: $0, client: client, runLimit: limit) }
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
        try await withThrowingTaskGroup { group in
            for session in sessions {
                group.addTask(executorPreference: LibraryExecutor.shared) {
                    defer { Self.stop(sessions, within: shutdownTimeout) }
                    try await session.run()
                }
            }
            try await group.waitForAll()
        }
    }
}
