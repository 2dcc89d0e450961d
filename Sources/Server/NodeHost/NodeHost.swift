package import ApusEventLoop
package import ApusHTTPAPI
package import ApusNodeCore
import ApusPrimitives
package import ApusRegistry
package import ApusTaskExecution
package import ApusWebServer
package import Logging

/// The startup of a node and its HTTP API, which `apus node` and the embedded node share: it resolves the addresses, opens
/// the data directory, and keeps the seeds and the cluster key current.
package final class NodeHost: Sendable {
    /// What the host needs besides the node's handlers. The name and the data directory must be final
    /// (`NodeConfiguration.resolveNameAndDirectory`).
    package struct Settings {
        package var configuration: NodeConfiguration
        package var redis: RedisURL?
        package var clusterKey: ClusterKeySetting?
        /// The URLs at which browsers reach the node through its proxies.
        package var publicOrigins: [WebOrigin]
        /// The limit on client connections, which the listeners share. Nil leaves each its default.
        package var maxClientConnections: Int?
        /// Returns the TLS network on which clients are served. Nil if they use plain HTTP.
        package var makeSecureNetwork: ((Node) -> any StreamNetwork)?
        /// False if signals belong to a program that embeds the node.
        package var reloadsOnHangUp = false

        package init(
            _ configuration: NodeConfiguration, redis: RedisURL?, clusterKey: ClusterKeySetting?,
            publicOrigins: [WebOrigin]
        ) {
            self.configuration = configuration
            self.redis = redis
            self.clusterKey = clusterKey
            self.publicOrigins = publicOrigins
        }
    }

    /// How long a leaving node waits for running tasks to finish, or for a stalled copy of its last replicas. It is below
    /// the 30 seconds after which `apus down` and most supervisors kill the process.
    package static let shutdownTimeout = Duration.seconds(25)

    package let node: Node
    /// The HTTP API, followed by its read-only listener if there is one.
    package let servers: [APIServer]
    package let authenticator: TokenAuthenticator
    package let clientNetwork: any StreamNetwork
    /// The limits of each listener.
    package let serverSettings: ServerSettings
    private let seeds: [Seed]
    private let clusterKey: ClusterKeySetting?
    private let reloadsOnHangUp: Bool
    private let logger: Logger

    /// Blocks while it resolves host names.
    ///
    /// - Parameter lock: The lock on the data directory, if the caller already holds it.
    package init(_ settings: Settings, handlers: [any TaskHandler], lock: DirectoryLock?, logger: Logger) throws {
        var configuration = settings.configuration
        try configuration.resolveAdvertisedHost(redis: settings.redis, logger: logger)
        configuration.seeds = configuration.seeds.map { Seed(resolving: $0.name) }
        configuration.keys = settings.clusterKey?.keys
        node = try Node(configuration, registry: settings.redis, handlers: handlers, lock: lock, logger: logger)
        (seeds, clusterKey, reloadsOnHangUp) = (configuration.seeds, settings.clusterKey, settings.reloadsOnHangUp)
        self.logger = logger
        let listeners = [configuration.http, configuration.readOnlyHTTP, configuration.sqs].compactMap(\.self)
        var limits = ServerSettings()
        if let total = settings.maxClientConnections {
            limits.connections = min(limits.connections, max(16, total / listeners.count))
        }
        if let budget = configuration.memoryBudget {
            // The read-only listener takes no request bodies, so only the other two divide the buffers.
            limits.limits.fit(intoBufferBytes: budget.bufferBytes / (configuration.sqs == nil ? 1 : 2))
        }
        serverSettings = limits
        authenticator = TokenAuthenticator(
            node.service, addresses: listeners + [configuration.peer, configuration.gossip],
            isAlwaysRequired: configuration.alwaysRequiresTokens)
        authenticator.setRootTokens(configuration.keys?.rootTokens ?? [])
        clientNetwork = settings.makeSecureNetwork?(node) ?? node.clientNetwork
        var servers: [APIServer] = []
        for case (let address?, let isReadOnly) in [(configuration.http, false), (configuration.readOnlyHTTP, true)] {
            servers.append(
                APIServer(
                    service: node.service, address: address, on: clientNetwork, scheduler: node.scheduler,
                    settings: limits, publicOrigins: settings.publicOrigins, isReadOnly: isReadOnly,
                    isSecure: settings.makeSecureNetwork != nil, authenticator: authenticator, sibling: servers.first,
                    logger: logger))
        }
        self.servers = servers
    }

    /// Starts the node, and calls `body`, which must stop it.
    ///
    /// - Parameter openListener: Opens the caller's own listener, if it has one.
    package func run(openListener: () async throws -> Void = {}, _ body: () async throws -> Void) async throws {
        // Open the ports before joining, because a node that clients cannot reach should not join.
        try await node.start {
            for server in servers { _ = try await server.start() }
            try await openListener()
        }
        let watchers = [
            Task { await SeedResolver(node: node, logger: logger).resolveUntilJoined(startingWith: seeds) },
            Task {
                guard let clusterKey else { return }
                await clusterKey.watchKeyFile(for: node, authenticator: authenticator, onHangUp: reloadsOnHangUp)
            },
        ]
        defer { for watcher in watchers { watcher.cancel() } }
        try await body()
    }

    package func closeServers() async { for server in servers { await server.shutdown() } }
}
