public import ApusEventLoop
public import ApusPrimitives
public import ApusService
public import ApusWebServer
import Glibc
public import Logging

/// The HTTP server of a node, on the node's loop.
public struct APIServer: Sendable {
    /// What is parsed on the loop: more would hold it up.
    private static let inlineBodyBytes = 16 << 10

    private let address: Address
    private let server: HTTPServer
    private let logger: Logger
    private let requestMetrics: RequestMetrics

    /// - Parameters:
    ///   - address: where to listen; port 0 lets the system choose.
    ///   - sites: what browsers call the node behind its proxies.
    ///   - isReadOnly: refuses whatever would change something.
    ///   - isSecure: `network` speaks TLS.
    ///   - gate: the same for all addresses of a node; nil: this is its only one.
    ///   - sibling: another address of the same node. Their requests are counted together.
    public init(
        service: any ClusterService, address: Address, on network: any StreamNetwork, scheduler: any Scheduler,
        settings: ServerSettings = ServerSettings(), publicOrigins: [WebOrigin] = [], isReadOnly: Bool = false,
        isSecure: Bool = false, authenticator: TokenAuthenticator? = nil, sibling: APIServer? = nil, logger: Logger
    ) {
        var api = API(service: service, clock: wallClock, logger: logger)
        api.originGuard = OriginGuard(listeningOn: address, publicOrigins: publicOrigins)
        api.authenticator = authenticator ?? TokenAuthenticator(service, addresses: [address])
        api.isReadOnly = isReadOnly
        api.keepAliveInterval = settings.keepAliveInterval
        api.isSecure = isSecure
        if let sibling { api.requestMetrics = sibling.requestMetrics }
        requestMetrics = api.requestMetrics
        api.events = EventHub(
            service, isReadOnly: isReadOnly, isSecure: isSecure, keepAliveInterval: settings.keepAliveInterval,
            on: scheduler)
        let responder = APIResponder(api: api, routes: RouteTable(Route.all))
        self.address = address
        self.logger = logger
        server = HTTPServer(
            on: network, scheduler: scheduler, settings: settings,
            // A submission costs less than the way to another thread and back. What is asked for may be long.
            runsInline: { $0.method == .post && $0.body.count <= Self.inlineBodyBytes },
            faultResponse: { Problem($0, settings: settings).response.withCacheAndCORSHeaders(for: .untrusted) },
            handler: { await responder.respond(to: $0) })
    }

    /// - Returns: where it listens.
    public func start() async throws(SystemError) -> Address {
        try await server.start(at: address) { [logger] error in
            logger.warning("could not accept a client connection", metadata: ["reason": "\(error)"])
        }
    }

    /// The number of successful requests so far, except probes and monitoring.
    public var servedRequests: UInt64 { UInt64(requestMetrics.served.total) }

    /// Stops accepting, answers what it has begun (long polls at once, with what is known then), and closes the connections.
    public func shutdown() async { await server.shutdown() }
}

/// Milliseconds since 1970 by the system's clock.
@Sendable func wallClock() -> Timestamp {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return Timestamp(milliseconds: Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000)
}
