public import Apus
import ApusEventLoop
import ApusHTTPAPI
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import ApusSecurity
import ApusTaskExecution
import ApusWebServer
import Dispatch
import Foundation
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
    private let core: ApusNodeCore.Node
    private let server: APIServer
    private let gate: TokenAuthenticator
    private let slots: Int
    /// Makes `TaskContext.isStopping` true.
    private let stopFlag: AtomicFlag
    /// The key file to reload. Nil if there is no key, or the key was given directly.
    private let keyFile: String?
    /// A client that calls this node directly, without a network connection.
    public let client: Client

    /// How long a leaving node waits for running tasks and for the handover of its tasks.
    private static let shutdownTimeout = Duration.seconds(25)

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
        let configuration = try NodeConfiguration(options)
        let registry = try options.redis.map { text in
            do throws(RedisURL.Invalid) { return try RedisURL(text) } catch {
                throw InvalidOption(description: "redis: \(error)")
            }
        }
        let sites = try options.publicURLs.map { text in
            guard let site = WebOrigin(text) else {
                throw InvalidOption(description: "publicURLs: expected http://HOST or https://HOST, got \"\(text)\"")
            }
            return site
        }
        if case .failure(let error) = Client.timeoutSetting { throw InvalidOption(description: error.detail) }
        let (direct, nested) = (InProcessTransport(), NestedWorkflowHandler())
        client = Client(cluster: direct, codec: options.codec)
        slots = configuration.slots
        let runner = AttemptRunner(
            handlers: handlers, client: client, logger: logger, executor: HandlerExecutor(slots: slots),
            capturesLogs: options.capturesLogs)
        stopFlag = runner.stopFlag
        core = try ApusNodeCore.Node(
            configuration, registry: registry,
            handlers: handlers.taskTypes.map { type -> any TaskHandler in
                HandlerAdapter(taskType: type, runner: runner, cluster: direct)
            } + [nested],
            logger: logger)
        direct.connect(to: DirectAPI(service: core.service, logger: logger))
        nested.attach(to: DirectAPI(service: core.service, logger: logger))
        gate = TokenAuthenticator(
            core.service, addresses: [configuration.http, configuration.peer, configuration.gossip],
            isAlwaysRequired: options.requiresTokens)
        gate.setRootTokens(configuration.keys?.rootTokens ?? [])
        var settings = ServerSettings()
        if let budget = configuration.memoryBudget { settings.limits.fit(intoBufferBytes: budget.bufferBytes) }
        server = APIServer(
            service: core.service, address: configuration.http, on: core.clientNetwork, scheduler: core.scheduler,
            settings: settings, publicOrigins: sites, authenticator: gate, logger: logger)
        keyFile = options.clusterKey.flatMap { KeyRing.containsLiteralKeys(setting: $0) ? nil : $0 }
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

    private func serve() async throws {
        try await core.start { [server] in _ = try await server.start() }
        // Unlike `apus node`, an embedded node does not reload on SIGHUP, because signals belong to the host program.
        let keys = DispatchSource.makeTimerSource(queue: DispatchQueue(label: "apus.keys"))
        keys.setEventHandler { [core, gate, keyFile] in
            guard let keyFile else { return }
            let keys = Result { () throws(KeyRing.Invalid) in try KeyRing.load(fromPathOrKeys: keyFile) }
            if case .success(let ring) = keys { gate.setRootTokens(ring.rootTokens) }
            core.setClusterKeys(keys)
        }
        keys.schedule(deadline: .now() + 10, repeating: 10)
        keys.resume()
        defer { keys.cancel() }
        LibraryMetrics.addSlots(slots)
        defer { LibraryMetrics.addSlots(-slots) }
        let reason = await core.waitForStopReason()
        stopFlag.set()
        guard core.fatalFailure == nil else {
            // The journal cannot be trusted, so nothing is handed over. Stop in the background, so that a hung disk
            // does not block the program.
            Task { [server, core] in
                await server.shutdown()
                await core.stop()
            }
            throw InvalidOption(description: "node \(core.name) stopped after a fatal error: \(reason)")
        }
        // Close the port while the node is still a member, because only a member can forward submissions.
        let handoverFailure = await core.leave(within: Self.shutdownTimeout) { await server.shutdown() }
        await server.shutdown()
        await core.stop()
        if let handoverFailure { throw InvalidOption(description: handoverFailure) }
    }
}

extension NodeConfiguration {
    fileprivate init(_ options: NodeOptions) throws {
        func parseAddress(_ text: String, optionName name: String) throws -> Address {
            guard let address = Address(text), address.port > 0 else {
                throw InvalidOption(description: "\(name): expected HOST:PORT, got \"\(text)\"")
            }
            return address
        }
        guard let name = NodeName(options.name) else {
            throw InvalidOption(description: "name: \"\(options.name)\" does not match [a-z0-9][a-z0-9._-]{0,62}")
        }
        guard (1...Limits.nameBytes).contains(options.cluster.utf8.count) else {
            throw InvalidOption(
                description:
                    "cluster: the name must be 1 to \(Limits.nameBytes) bytes long, got \(options.cluster.utf8.count)")
        }
        let slots = options.slots ?? 2 * Processors.available
        guard Limits.slots.contains(slots) else {
            throw InvalidOption(
                description:
                    "slots: must be between \(Limits.slots.lowerBound) and \(Limits.slots.upperBound), got \(slots)")
        }
        let peer = try parseAddress(options.peer, optionName: "peer")
        let data = options.data ?? "apus-data/\(name)"
        self.init(
            name: name, cluster: options.cluster, http: try parseAddress(options.http, optionName: "http"), peer: peer,
            gossip: peer,
            advertise: options.advertise ?? peer.host, dataDirectory: data, workDirectory: data + "/work",
            seeds: try options.seeds.map { Seed(try parseAddress($0, optionName: "seeds")) }, slots: slots,
            maxQueued: 1_000_000)
        listenInAdvertisedAddressFamily()
        isTrustedNetwork = options.isTrustedNetwork
        alwaysRequiresTokens = options.requiresTokens
        if let text = options.zone, !text.isEmpty {
            guard Self.isValidZone(text) else {
                throw InvalidOption(description: "zone: expected \(Self.zoneRule), got \"\(text)\"")
            }
            zone = text
        }
        if let text = options.maxMemory, ByteSize.parse(text) != 0 {
            guard let bytes = ByteSize.parse(text), Self.memoryLimits.contains(bytes) else {
                throw InvalidOption(description: "maxMemory: expected 0 or a size from 128M to 64T, got \"\(text)\"")
            }
            maxMemoryBytes = bytes
        }
        guard let setting = options.clusterKey else { return }
        do throws(KeyRing.Invalid) { keys = try KeyRing.load(fromPathOrKeys: setting) } catch {
            throw InvalidOption(description: "clusterKey: the key file \(error)")
        }
    }
}
