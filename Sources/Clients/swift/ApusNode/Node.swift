public import Apus
import ApusHTTPAPI
import ApusNodeCore
import ApusNodeHost
import ApusSecurity
import ApusService
import ApusTaskExecution
public import Logging

/// A cluster node embedded in your own program, so that the instances of a service form a task queue without a separate
/// server.
///
///     let node = try Node(.fromEnvironment(), handlers: handlers)
///     try await node.runUntilSignal()
///
/// A handler that crashes also crashes the node, and the node's running tasks restart on other nodes. Prefer a `Worker`
/// for code that calls C libraries or uses a lot of memory.
///
/// With the package trait `ServiceLifecycle`, a node is a `Service`.
public final class Node: Sendable {
    private let host: NodeHost
    private let taskTypes: [String]
    private let slots: Int
    /// Makes `TaskContext.isStopping` true.
    private let stopFlag: AtomicFlag
    /// A client that calls this node directly, without a network connection.
    public let client: Client

    private var core: ApusNodeCore.Node { host.node }

    /// Creates a node and locks its data directory. The node does not listen until you call `run()`.
    ///
    /// - Parameters:
    ///   - options: The node's settings.
    ///   - handlers: The handlers that this node runs. The node also accepts tasks of any type that another node or
    ///     worker serves.
    ///   - logger: The logger for the node and its handlers.
    /// - Throws: `InvalidOption`, or an error from opening the data directory.
    public init(_ options: NodeOptions, handlers: Handlers, logger: Logger = Logger(label: "apus.node")) throws {
        OpenSSLLifetime.disableCleanupAtExit()
        var settings = try NodeHost.Settings(options)
        if case .failure(let error) = Client.timeoutSetting { throw InvalidOption(description: error.detail) }
        let (direct, nested) = (InProcessTransport(), NestedWorkflowHandler())
        client = Client(cluster: direct, codec: options.codec)
        (slots, taskTypes) = (settings.configuration.slots, handlers.taskTypes)
        let runner = AttemptRunner(
            handlers: handlers, client: client, logger: logger, executor: HandlerExecutor(slots: slots),
            capturesLogs: options.capturesLogs)
        stopFlag = runner.stopFlag
        var warnings = [settings.clusterKey?.warning].compactMap(\.self)
        let lock = try settings.configuration.resolveNameAndDirectory(warnings: &warnings)
        for warning in warnings { logger.warning("\(warning)") }
        let adapters = handlers.taskTypes.map { type -> any TaskHandler in
            HandlerAdapter(taskType: type, runner: runner, cluster: direct)
        }
        host = try NodeHost(settings, handlers: adapters + [nested], lock: lock, logger: logger)
        direct.connect(to: DirectAPI(service: core.service, logger: logger))
        nested.attach(to: DirectAPI(service: core.service, logger: logger))
    }

    /// Runs the node until the calling Swift task is cancelled or its `ServiceGroup` shuts down. The node then stops
    /// accepting tasks, lets running handlers finish, hands its tasks over to other nodes, and leaves the cluster.
    ///
    /// - Throws: An error if the node cannot listen on its addresses, fails while running, or cannot hand over the last
    ///   replica of its tasks.
    public func run() async throws { try await Shutdown.run(serve, stop: requestStop) }

    /// Like `run()`, but SIGTERM or SIGINT also starts the shutdown. A second signal exits the process within half a
    /// second. The previous signal actions are restored afterward.
    public func runUntilSignal() async throws { try await Shutdown.handlingSignals(stop: requestStop, during: run) }

    private func requestStop() { core.cancelWaitForStopReason() }

    private func serve() async throws { try await host.run(serveUntilStopped) }

    private func serveUntilStopped() async throws {
        // Other nodes of the cluster may have built-in handlers of the same names.
        await core.service.taskTypes.replaceBuiltinHandlers(ofTypes: taskTypes)
        LibraryMetrics.addSlots(slots)
        defer { LibraryMetrics.addSlots(-slots) }
        let reason = await core.waitForStopReason()
        stopFlag.set()
        guard core.fatalFailure == nil else {
            // The journal cannot be trusted, so nothing is handed over. Stop in the background, so that a hung disk
            // does not block the program.
            Task { [host, core] in
                await host.closeServers()
                await core.stop()
            }
            throw InvalidOption(description: "node \(core.name) stopped after a fatal error: \(reason)")
        }
        // Close the port while the node is still a member, because only a member can forward submissions.
        let handoverFailure = await core.leave(within: NodeHost.shutdownTimeout) { await host.closeServers() }
        await host.closeServers()
        await core.stop()
        if let handoverFailure { throw InvalidOption(description: handoverFailure) }
    }
}
