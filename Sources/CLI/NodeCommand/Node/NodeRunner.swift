import ApusClientCommands
import ApusEventLoop
import ApusHTTPAPI
import ApusNodeCore
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusTaskExecution
import ApusTaskHandlers
import ApusWebServer
import ArgumentParser
import Glibc
import Logging

/// Composes a node out of its settings, and runs it until it is told to leave.
struct NodeRunner {
    let settings: NodeSettings
    private let format: LogFormat
    private let logLevel: SharedLogLevel
    private let logger: Logger
    private let traces: NodeTraces?
    private let traceWarnings: [String]
    private let lock: DirectoryLock?

    /// - Parameter lock: of the data folder, if it is taken.
    init(settings: NodeSettings, format: LogFormat, lock: DirectoryLock? = nil) {
        self.settings = settings
        self.lock = lock
        self.format = format
        let level = SharedLogLevel(settings.logLevel)
        logLevel = level
        logger = Logger(label: "apus.\(settings.name)") { _ in NodeLog(settings.name, format: format, level: level) }
        (traces, traceWarnings) = NodeTraces.make(for: settings.name, logger)
    }

    /// - Parameter warnings: of what was said about its settings.
    func run(_ warnings: [String]) async throws {
        let warnings = warnings + traceWarnings + [settings.clusterKey?.warning].compactMap(\.self)
        guard format == .json else {
            for warning in warnings { sayWarning(warning) }
            return try await run()
        }
        // Who reads JSON gets nothing else from a node, also when it does not start.
        for warning in warnings { logger.warning("\(warning)") }
        do {
            try await run()
        } catch {
            logger.critical("node failed to start", metadata: ["reason": "\(error)"])
            throw ExitCode((error as? CommandFailure)?.code ?? 1)
        }
    }

    private func run() async throws {
        let files = OpenFiles.raise()
        if settings.programs != nil, files.programs < settings.slots {
            logger.warning(
                "the open file limit allows fewer concurrent `exec` tasks than there are slots",
                metadata: ["programs": "\(files.programs)", "reason": "\(OpenFiles.advice)"])
        }
        let seeds = settings.seeds.map { Seed(resolving: $0) }
        let https = try settings.httpCertificate.map {
            try CertificateKeeper(certificate: $0, key: settings.httpCertificateKey ?? $0)
        }
        let renewals = Task { [logger] in await https?.run(logger) }
        defer { renewals.cancel() }
        let outbound = try OutboundHTTP(reach: settings.outbound)
        let backups = BackupHandler(folder: settings.backups, client: outbound, secrets: settings.secrets)
        let nested = NestedWorkflowHandler()
        let node: Node
        do {
            node = try Node(
                try await configuration(seeds, https), registry: settings.registry,
                handlers: Self.handlers(settings, outbound, outside: NodeVerb.attemptProgram) + [nested, backups],
                lock: lock,
                logger: logger)
            nested.open(DirectAPI(service: node.service, logger: logger))
        } catch {
            await outbound.shutdown()
            throw error is Door.Refusal ? CommandFailure("cannot start the node: \(error)", code: 78) : error
        }
        backups.connect(to: node.service)
        // Mails stay private even in a work directory that others may read. The `email` handler reports a failure to create it.
        if settings.mailServer == nil { mkdir(settings.work + "/outbox", 0o700) }
        var limits = ServerSettings()
        // Two addresses share them.
        let addresses = settings.readOnly == nil ? 1 : 2
        limits.connections = min(limits.connections, max(16, files.clients / addresses))
        let gate = TokenGate(
            node.service,
            addresses: [settings.http, settings.readOnly, settings.peer, settings.gossip].compactMap(\.self),
            isAlwaysRequired: settings.tokens == .required)
        gate.setRootTokens(settings.clusterKey?.keys.rootTokens ?? [])
        let clients = https?.network(of: node) ?? node.clients
        var servers: [APIServer] = []
        for case (let address?, let isReadOnly) in [(settings.http, false), (settings.readOnly, true)] {
            servers.append(
                APIServer(
                    service: node.service, address: address, on: clients, scheduler: node.scheduler,
                    settings: limits, sites: settings.publicURL, isReadOnly: isReadOnly, isSecure: https != nil,
                    gate: gate, sibling: servers.first, logger: logger))
        }
        let endpoints = EndpointWorker(
            at: node.service, client: outbound, secrets: settings.callbackSecrets, logger: logger)
        let watch = Task { [logger] in await SeedWatch(node: node, logger: logger).run(after: seeds) }
        defer { watch.cancel() }
        let keys = Task { [settings] in await settings.clusterKey?.watch(for: node, gate) }
        defer { keys.cancel() }
        do {
            try await NodeLife(node: node, servers: servers, endpoints: endpoints, logger: logger, format: format).run()
        } catch {
            await outbound.shutdown()
            throw error
        }
        await traces?.finish()
        // Connections of handlers that do not end: the process does in any case.
        await outbound.shutdown()
    }

    private static func handlers(
        _ settings: NodeSettings, _ outbound: OutboundHTTP, outside: OutsideProgram?
    ) -> [any TaskHandler] {
        BuiltinHandlers.all(
            http: outbound, secrets: settings.callbackSecrets, mail: settings.mailServer, programs: settings.programs,
            named: settings.secrets, outside: outside)
    }

    /// In place of a node: runs the one attempt that the node of these settings has sent.
    ///
    /// - Returns: with what the process has to end.
    static func runAttempt(_ settings: NodeSettings) async throws -> Int32 {
        await AttemptProcess.run(handlers(settings, try OutboundHTTP(reach: settings.outbound), outside: nil))
    }

    private func advertised() async throws -> String {
        guard settings.advertise == OwnAddress.automatic else { return settings.advertise }
        guard settings.peer.isWildcard else { return settings.peer.host }
        let common = (settings.registry.map { [Address(host: $0.host, port: $0.port)] } ?? []) + settings.seeds
        let found = try await OwnAddress.find(common, only4: settings.peer.host == "0.0.0.0")
        logger.info("detected the address to advertise", metadata: ["host": "\(found)"])
        return found
    }

    private func configuration(_ seeds: [Seed], _ https: CertificateKeeper?) async throws -> NodeConfiguration {
        var configuration = NodeConfiguration(
            name: settings.name, cluster: settings.cluster, http: settings.http, peer: settings.peer,
            gossip: settings.gossip, advertise: try await advertised(), dataDirectory: settings.data,
            workDirectory: settings.work, seeds: seeds, slots: settings.slots, maxQueued: settings.maxQueued,
            maxQueuedBytes: settings.maxQueuedBytes, copies: UInt8(settings.copies), sync: settings.sync,
            onSplit: settings.onSplit)
        configuration.keys = settings.clusterKey?.keys
        configuration.isOpen = settings.isOpen
        configuration.minCopies = settings.minCopies
        configuration.readOnlyHTTP = settings.readOnly
        configuration.alwaysRequiresTokens = settings.tokens == .required
        configuration.queues = settings.queues
        configuration.logLevel = logLevel
        if let https { configuration.certificate = { https.state } }
        configuration.logLoss = { StandardError.shared.loss }
        configuration.whenEnded = traces?.take
        configuration.fileAge = settings.keepFiles == .zero ? nil : settings.keepFiles
        configuration.registerBytes = settings.registerBytes
        configuration.usesIOUring = settings.usesIOUring
        configuration.grafana = settings.grafana
        configuration.metricsQueues = settings.metricsQueues
        configuration.signsCallbacks = settings.callbackSecrets != nil
        return configuration
    }
}
