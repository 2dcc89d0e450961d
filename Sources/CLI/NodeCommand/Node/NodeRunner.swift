import ApusClientCommands
import ApusEventLoop
import ApusHTTPAPI
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusSQS
import ApusSecurity
import ApusService
import ApusTaskExecution
import ApusTaskHandlers
import ApusWebServer
import ArgumentParser
import Glibc
import Logging

/// Assembles a node and its servers from the settings, and runs them until shutdown.
struct NodeRunner {
    private let settings: NodeSettings
    private let format: LogFormat
    private let logLevel: SharedLogLevel
    private let logger: Logger
    private let traces: NodeTracing?
    private let traceWarnings: [String]
    private let lock: DirectoryLock?

    /// Creates a runner.
    ///
    /// - Parameter lock: The lock on the data directory, if the caller already holds it.
    init(settings: NodeSettings, format: LogFormat, lock: DirectoryLock? = nil) {
        self.settings = settings
        self.lock = lock
        self.format = format
        let name = settings.configuration.name
        let level = SharedLogLevel(settings.logLevel)
        logLevel = level
        logger = Logger(label: "apus.\(name)") { _ in
            NodeLogHandler(name, format: format, level: level)
        }
        (traces, traceWarnings) = NodeTracing.startIfConfigured(for: name, logger: logger)
    }

    /// Logs the startup warnings, and runs the node until shutdown.
    ///
    /// - Parameter warnings: Warnings from parsing the settings.
    func run(startupWarnings warnings: [String]) async throws {
        let warnings = warnings + traceWarnings + [settings.clusterKey?.warning].compactMap(\.self)
        guard format == .json else {
            for warning in warnings { printWarning(warning) }
            return try await assembleAndRunNode()
        }
        // Send warnings and startup errors through the logger, because with JSON logs every line of output must be
        // JSON.
        for warning in warnings { logger.warning("\(warning)") }
        do {
            try await assembleAndRunNode()
        } catch {
            logger.critical("node failed to start", metadata: ["reason": "\(error)"])
            throw ExitCode((error as? CommandFailure)?.code ?? 1)
        }
    }

    private func assembleAndRunNode() async throws {
        let configuration = settings.configuration
        if InvariantChecks.isEnabled { logger.debug("invariant checks are enabled") }
        let files = OpenFileLimit.raiseToMaximum()
        if settings.programs != nil, files.maxPrograms < configuration.slots {
            logger.warning(
                "the open file limit allows fewer concurrent `exec` tasks than there are slots",
                metadata: ["programs": "\(files.maxPrograms)", "reason": "\(OpenFileLimit.advice)"])
        }
        let certificateReloader = try settings.httpCertificate.map {
            try CertificateReloader(certificate: $0, key: settings.httpCertificateKey ?? $0)
        }
        let certificateTask = Task { [logger] in await certificateReloader?.reloadOnFileChanges(logger: logger) }
        defer { certificateTask.cancel() }
        let outbound = try OutboundHTTP(policy: settings.outbound)
        let backups = BackupHandler(directory: settings.backups, client: outbound, secrets: settings.secrets)
        let nested = NestedWorkflowHandler()
        let moves = MessageMoveHandler()
        var hostSettings = NodeHost.Settings(
            makeConfiguration(certificateReloader: certificateReloader), redis: settings.redis.value,
            clusterKey: settings.clusterKey, publicOrigins: settings.publicURL)
        hostSettings.maxClientConnections = files.maxClientConnections
        hostSettings.makeSecureNetwork = certificateReloader?.secureNetwork
        hostSettings.reloadsOnHangUp = true
        let builtins = Self.builtinHandlers(
            settings: settings, httpClient: outbound, subprocess: NodeCommand.attemptProgram)
        let host: NodeHost
        do {
            host = try NodeHost(
                hostSettings, handlers: builtins + [nested, backups, moves], lock: lock, logger: logger)
        } catch {
            await outbound.shutdown()
            throw error is PeerAuthenticator.SetupError
                ? CommandFailure("cannot start the node: \(error)", code: 78) : error
        }
        let node = host.node
        nested.attach(to: DirectAPI(service: node.service, logger: logger))
        backups.connect(to: node.service)
        moves.connect(to: node.service, scheduler: node.scheduler)
        // Create the outbox with owner-only access, so that emails stay private even if others can read the work
        // directory. If this fails, the `email` handler reports the error later.
        if settings.mailServer.value == nil { mkdir(configuration.workDirectory + "/outbox", 0o700) }
        let sqsServer = configuration.sqs.map { address in
            SQSServer(
                service: node.service, authority: host.authenticator, address: address, on: host.clientNetwork,
                scheduler: node.scheduler, settings: host.serverSettings, isSecure: certificateReloader != nil,
                publicURLs: settings.publicURL.map(\.description), logger: logger)
        }
        let endpoints = EndpointWorker(
            at: node.service, client: outbound, secrets: settings.webhookSecrets.value, logger: logger)
        do {
            try await NodeLifecycle(
                host: host, sqsServer: sqsServer, endpoints: endpoints, logger: logger, format: format
            )
            .run()
        } catch {
            await outbound.shutdown()
            throw error
        }
        await traces?.shutdown()
        // Close connections that stuck handlers still hold, since the process is exiting anyway.
        await outbound.shutdown()
    }

    private static func builtinHandlers(
        settings: NodeSettings, httpClient outbound: OutboundHTTP, subprocess: SubprocessCommand?
    ) -> [any TaskHandler] {
        BuiltinHandlers.makeHandlers(
            http: outbound, webhookSecrets: settings.webhookSecrets.value, mail: settings.mailServer.value,
            programDirectory: settings.programs,
            secretDirectory: settings.secrets, subprocess: subprocess,
            memoryBytes: settings.configuration.memoryBudget?.handlerBytes)
    }

    /// Runs the single attempt that the parent node sent to this subprocess, instead of running a node.
    ///
    /// - Returns: The exit code of the process.
    static func runAttemptAsSubprocess(settings: NodeSettings) async throws -> Int32 {
        await AttemptProcess.run(
            builtinHandlers(
                settings: settings, httpClient: try OutboundHTTP(policy: settings.outbound), subprocess: nil))
    }

    /// Returns the node's configuration, completed with this process's hooks for logging, certificates and tracing.
    private func makeConfiguration(certificateReloader: CertificateReloader?) -> NodeConfiguration {
        var configuration = settings.configuration
        configuration.hasBuiltinHandlers = true
        configuration.signsCallbacks = settings.webhookSecrets.value != nil
        configuration.logLevel = logLevel
        if let certificateReloader { configuration.certificate = { certificateReloader.state } }
        configuration.logLoss = { StandardError.shared.loss }
        configuration.onTaskFinished = traces?.exportTrace
        return configuration
    }
}
