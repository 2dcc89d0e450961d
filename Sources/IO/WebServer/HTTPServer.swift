public import ApusEventLoop
public import ApusPrimitives

/// An HTTP/1.1 server that runs on an event loop.
///
/// The handler receives only complete requests. An invalid request gets the response from `faultResponse` instead,
/// which in most cases also closes the connection.
public final class HTTPServer: Sendable {
    public typealias Handler = @Sendable (Request) async -> Response

    private let manager: LoopBound<ConnectionManager>
    private let network: any StreamNetwork

    /// Creates a server without starting it.
    ///
    /// - Parameters:
    ///   - runsInline: Returns whether a request is cheap enough to handle on the event loop. Other requests run on
    ///     Swift's global thread pool.
    ///   - faultResponse: Builds the error response for a request that the server rejects before it reaches the
    ///     handler.
    public init(
        on network: any StreamNetwork, scheduler: any Scheduler, settings: ServerSettings,
        runsInline: @escaping @Sendable (Request) -> Bool,
        faultResponse: @escaping @Sendable (RequestFault) -> Response,
        handler: @escaping Handler
    ) {
        self.network = network
        let manager = ConnectionManager(
            scheduler: scheduler, settings: settings, runsInline: runsInline, faultResponse: faultResponse,
            handler: handler)
        self.manager = LoopBound(sending: manager, to: scheduler)
    }

    /// Starts listening, and returns the bound address.
    ///
    /// - Parameter onFailure: Called if a connection could not be accepted. The port stays open.
    public func start(
        at address: Address, onFailure: @escaping @Sendable (SystemError) -> Void
    ) async throws(SystemError) -> Address {
        try await manager.run { [network] manager in
            Result { () throws(SystemError) in try manager.listen(at: address, on: network, onFailure: onFailure) }
        }.get()
    }

    /// Stops accepting connections, completes the requests in progress, and returns once all connections are closed.
    public func shutdown() async {
        await withCheckedContinuation { continuation in manager.execute { $0.shutdown { continuation.resume() } } }
    }
}
