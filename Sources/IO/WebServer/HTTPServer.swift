public import ApusEventLoop
public import ApusPrimitives

/// An HTTP/1.1 server on a loop.
///
/// Requests reach their handler whole. What is wrong with one before that is answered by what `describe` says, and most of
/// it ends the connection.
///
/// `@unchecked`: only touched on the loop, but for `init`, `start` and `shutdown`.
public final class HTTPServer: @unchecked Sendable {
    public typealias Handler = @Sendable (Request) async -> Response

    let settings: ServerSettings
    let scheduler: any Scheduler
    let faultResponse: @Sendable (RequestFault) -> Response
    private let network: any StreamNetwork
    private let runsInline: @Sendable (Request) -> Bool
    private let handler: Handler
    private var listener: (any StreamListener)?
    /// Also those that linger.
    private var connections: [ObjectIdentifier: ServerConnection] = [:]  // Bound: `Settings.connections`.
    let admission: AdmissionControl
    private var responseBudget: ResponseBudget
    private var budgetTimer: (any ScheduledAction)?
    /// Connections that wait for the rest of a request that has its answer.
    private var bodyLingerCount = 0
    private var date = (second: UInt64.max, text: "")
    private(set) var isShuttingDown = false
    private var onShutdownComplete: (@Sendable () -> Void)?

    /// - Parameters:
    ///   - isQuick: whether the handler computes so little that it may run on the loop; others run on Swift's pool.
    ///   - describe: the answer to what no handler gets to see.
    public init(
        on network: any StreamNetwork, scheduler: any Scheduler, settings: ServerSettings,
        runsInline: @escaping @Sendable (Request) -> Bool,
        faultResponse: @escaping @Sendable (RequestFault) -> Response,
        handler: @escaping Handler
    ) {
        self.network = network
        self.scheduler = scheduler
        self.settings = settings
        admission = AdmissionControl(settings)
        responseBudget = ResponseBudget(limit: settings.limits.responseBudgetBytes)
        self.runsInline = runsInline
        self.faultResponse = faultResponse
        self.handler = handler
    }

    /// - Parameter onFailure: connections could not be taken; the port stays open.
    /// - Returns: where it listens.
    public func start(
        at address: Address, onFailure: @escaping @Sendable (SystemError) -> Void
    ) async throws(SystemError) -> Address {
        let result = await withCheckedContinuation { continuation in
            scheduler.execute { [self] in
                continuation.resume(
                    returning: Result { () throws(SystemError) -> Address in
                        let listener = try network.listen(
                            at: address, onAccept: { [self] stream, peer in accept(stream, from: peer?.host) },
                            onFailure: onFailure)
                        self.listener = listener
                        return listener.localAddress
                    })
            }
        }
        return try result.get()
    }

    /// Takes no more connections, answers what it has begun, and returns when all are closed.
    public func shutdown() async {
        await withCheckedContinuation { continuation in
            scheduler.execute { [self] in
                listener?.close()
                listener = nil
                isShuttingDown = true
                for connection in connections.values { connection.handleServerShutdown() }
                grantWaitingReservations()
                guard !connections.isEmpty else { return continuation.resume() }
                let before = onShutdownComplete
                onShutdownComplete = {
                    before?()
                    continuation.resume()
                }
            }
        }
    }

    // MARK: Connections

    private func accept(_ stream: any ByteStream, from host: String?) {
        let connection = ServerConnection(stream, from: host, server: self)
        connections[ObjectIdentifier(connection)] = connection
        if admission.admit(connection, at: scheduler.now) {
            connection.start()
        } else {
            connection.rejectOverCapacity()
        }
    }

    /// Whether one more may wait for the rest of its request. It says so when it does not any more.
    func beginBodyLinger() -> Bool {
        guard bodyLingerCount < settings.maxBodyLingerConnections else { return false }
        bodyLingerCount += 1
        return true
    }

    func endBodyLinger() { bodyLingerCount -= 1 }

    func handleConnectionClosed(_ connection: ServerConnection) {
        connections[ObjectIdentifier(connection)] = nil
        guard connections.isEmpty, let onShutdownComplete else { return }
        self.onShutdownComplete = nil
        onShutdownComplete()
    }

    /// The time, as each answer tells it: caches count its age from there.
    var currentDate: String {
        let second = scheduler.microsecondsSince1970 / 1_000_000
        if date.second != second { date = (second, Timestamp(milliseconds: Int64(second) * 1000).httpDate) }
        return date.text
    }

    // MARK: Room for answers

    func reserveResponseBytes(_ bytes: Int, for connection: ServerConnection, _ grant: @escaping ResponseBudget.Grant) {
        guard bytes > settings.limits.smallBodyBytes else { return grant(true) }
        responseBudget.requestReservation(for: bytes, until: scheduler.now + settings.responseBudgetTimeout) {
            [self] isGranted in
            guard isGranted else { return grant(false) }
            // Who has left while he waited needs none.
            guard !connection.isClosed else {
                responseBudget.addUsage(-bytes)
                return grant(false)
            }
            connection.reservedResponseBytes += bytes
            grant(true)
        }
        grantWaitingReservations()
    }

    /// Whether an answer may be kept that nobody has asked room for.
    func canBufferResponse(_ bytes: Int) -> Bool {
        bytes <= settings.limits.smallBodyBytes
            || responseBudget.usedBytes + bytes <= settings.limits.maxBufferedResponseBytes
    }

    /// A connection has another part of the room than before.
    func adjustResponseBudget(by bytes: Int) {
        guard bytes != 0 else { return }
        responseBudget.addUsage(bytes)
        grantWaitingReservations()
    }

    private func grantWaitingReservations() {
        // A server that ends keeps nobody waiting.
        for (grant, isGranted) in responseBudget.resolveWaiters(at: isShuttingDown ? .distantFuture : scheduler.now) {
            grant(isGranted)
        }
        guard responseBudget.isUnderPressure, budgetTimer == nil else { return }
        budgetTimer = scheduler.schedule(after: .seconds(1)) { [self] in
            budgetTimer = nil
            for connection in connections.values { connection.closeIfStalled() }
            grantWaitingReservations()
        }
    }

    func dispatchRequest(_ request: Request, on connection: ServerConnection) {
        // From the loop to the pool and back costs more than most answers.
        Task.detached(executorPreference: runsInline(request) ? scheduler.taskExecutor : nil) { [scheduler, handler] in
            let response = await handler(request)
            scheduler.execute { connection.respond(response) }
        }
    }
}
