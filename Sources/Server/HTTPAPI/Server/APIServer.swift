public import ApusEventLoop
public import ApusPrimitives
public import ApusService
public import ApusWebServer
import Glibc
public import Logging

/// A node's HTTP API server, which runs on the node's event loop.
public struct APIServer: Sendable {
    private let address: Address
    private let server: HTTPServer
    private let logger: Logger
    private let requestMetrics: RequestMetrics

    /// Creates a server for one listening address.
    ///
    /// - Parameters:
    ///   - address: The address to listen on. With port 0, the system chooses a port.
    ///   - publicOrigins: The origins under which browsers reach the node through proxies.
    ///   - isReadOnly: Whether to reject all requests that make changes.
    ///   - isSecure: Whether `network` uses TLS.
    ///   - authenticator: The authenticator shared by all addresses of the node. Nil if this is the only address.
    ///   - sibling: A server for another address of the same node, with which this server shares its request metrics.
    public init(
        service: any ClusterService, address: Address, on network: any StreamNetwork, scheduler: any Scheduler,
        settings: ServerSettings = ServerSettings(), publicOrigins: [WebOrigin] = [], isReadOnly: Bool = false,
        isSecure: Bool = false, authenticator: TokenAuthenticator? = nil, sibling: APIServer? = nil, logger: Logger
    ) {
        var api = API(service: service, clock: currentWallClockTime, logger: logger)
        api.originGuard = OriginGuard(listeningOn: address, publicOrigins: publicOrigins)
        api.authenticator = authenticator ?? TokenAuthenticator(service, addresses: [address])
        api.isReadOnly = isReadOnly
        api.keepAliveInterval = settings.keepAliveInterval
        api.isSecure = isSecure
        api.loopExecutor = scheduler.taskExecutor
        api.poolExecutor = globalConcurrentExecutor
        if let sibling { api.requestMetrics = sibling.requestMetrics }
        requestMetrics = api.requestMetrics
        let events = EventHub(
            service, isReadOnly: isReadOnly, isSecure: isSecure, keepAliveInterval: settings.keepAliveInterval,
            on: scheduler)
        api.events = LoopBound(sending: events, to: scheduler)
        let responder = APIResponder(api: api, routes: RouteTable(Route.all))
        self.address = address
        self.logger = logger
        server = HTTPServer(
            on: network, scheduler: scheduler, settings: settings,
            runsInline: Self.runsInline,
            faultResponse: { Problem($0, settings: settings).response.withCacheAndCORSHeaders(for: .untrusted) },
            handler: { await responder.respond(to: $0) })
    }

    /// Returns whether a request runs on the event loop, because handling it costs less than switching to another thread
    /// and back. That holds for small POST requests and for reading results. The responses to other requests can be large.
    private static func runsInline(_ request: Request) -> Bool {
        guard request.method == .get else {
            return request.method == .post && request.body.count <= APILimits.inlineBodyBytes
        }
        let path = request.head.target.utf8.prefix { $0 != UInt8(ascii: "?") }
        let tasks = "/api/tasks/".utf8
        return path.elementsEqual("/api/results".utf8)
            || path.starts(with: tasks) && TaskID(Substring(path.dropFirst(tasks.count))) != nil
    }

    /// Starts listening, and returns the bound address.
    public func start() async throws(SystemError) -> Address {
        try await server.start(at: address) { [logger] error in
            logger.warning("could not accept a client connection", metadata: ["reason": "\(error)"])
        }
    }

    /// The number of successful requests so far, except probes and monitoring.
    public var servedRequests: UInt64 { UInt64(requestMetrics.served.total) }

    /// Stops accepting connections, finishes the requests in progress, and closes the connections. Long polls return
    /// immediately with the current state.
    public func shutdown() async { await server.shutdown() }
}

extension APILimits {
    /// The largest body that is parsed or encoded directly on the event loop. A larger body would stall the loop.
    static let inlineBodyBytes = 16 << 10
}

/// Returns the system's current time, in milliseconds since the Unix epoch.
@Sendable func currentWallClockTime() -> Timestamp {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return Timestamp(milliseconds: Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000)
}
