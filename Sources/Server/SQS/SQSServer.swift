public import ApusEventLoop
public import ApusPrimitives
public import ApusService
public import ApusWebServer
import HTTPTypes
public import Logging

/// The listener of a node's Amazon SQS endpoint, which runs on the node's event loop.
public struct SQSServer: Sendable {
    /// The largest request body that is handled directly on the event loop. A larger body would stall the loop.
    private static let inlineBodyBytes = 16 << 10

    private let address: Address
    private let endpoint: SQSEndpoint
    private let server: HTTPServer

    /// Creates a server without starting it.
    ///
    /// - Parameters:
    ///   - isSecure: Whether `network` uses TLS.
    ///   - publicURLs: The origins under which clients reach the node through proxies.
    public init(
        service: any ClusterService, authority: any AccessKeyAuthority, address: Address, on network: any StreamNetwork,
        scheduler: any Scheduler, settings: ServerSettings, isSecure: Bool, publicURLs: [String], logger: Logger
    ) {
        let endpoint = SQSEndpoint(
            service: service, authority: authority, executor: scheduler.taskExecutor, isSecure: isSecure,
            publicURLs: publicURLs, logger: logger,
            clock: { Timestamp(milliseconds: Int64(scheduler.microsecondsSince1970 / 1000)) },
            randomNumber: { UInt64.random(in: .min ... .max) })
        self.address = address
        self.endpoint = endpoint
        server = HTTPServer(
            on: network, scheduler: scheduler, settings: settings,
            runsInline: { $0.body.count <= Self.inlineBodyBytes },
            faultResponse: { JSONProtocol.response(for: SQSError($0, limits: settings.limits)) },
            handler: { await endpoint.respond(to: $0) })
    }

    public func start() async throws(SystemError) {
        _ = try await server.start(at: address) { [logger = endpoint.logger] error in
            logger.warning("could not accept an SQS client connection", metadata: ["reason": "\(error)"])
        }
    }

    /// The number of SQS requests so far.
    public var servedRequests: UInt64 { endpoint.requestCount }

    /// Stops accepting connections and finishes the requests in progress. Long polls return without messages.
    public func shutdown() async { await server.shutdown() }
}
