import ApusEventLoop
import ApusPrimitives

/// The state of an `HTTPServer` on the event loop: its listener, its connections and the limits that they share.
final class ConnectionManager {
    let settings: ServerSettings
    let scheduler: any Scheduler
    let faultResponse: (RequestFault) -> Response
    private let runsInline: (Request) -> Bool
    private let handler: HTTPServer.Handler
    private var listener: (any StreamListener)?
    /// All open connections, including those that only wait for the client to close.
    /// Bound: `ServerSettings.connections`, plus closing connections.
    private var connections: [ObjectIdentifier: ServerConnection] = [:]
    let admission: AdmissionControl
    private var responseBudget: ResponseBudget
    private var budgetTimer: (any ScheduledAction)?
    /// The number of connections that have sent their response and are still discarding the rest of the request body.
    private var bodyLingerCount = 0
    private var date = (second: UInt64.max, text: "")
    private(set) var isShuttingDown = false
    private var onShutdownComplete: (() -> Void)?

    init(
        scheduler: any Scheduler, settings: ServerSettings, runsInline: @escaping (Request) -> Bool,
        faultResponse: @escaping (RequestFault) -> Response, handler: @escaping HTTPServer.Handler
    ) {
        self.scheduler = scheduler
        self.settings = settings
        admission = AdmissionControl(settings)
        responseBudget = ResponseBudget(limit: settings.limits.responseBudgetBytes)
        self.runsInline = runsInline
        self.faultResponse = faultResponse
        self.handler = handler
    }

    func listen(
        at address: Address, on network: any StreamNetwork, onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> Address {
        let listener = try network.listen(
            at: address, onAccept: { [self] stream, peer in accept(stream, from: peer?.host) }, onFailure: onFailure)
        self.listener = listener
        return listener.localAddress
    }

    func shutdown(_ completion: @escaping () -> Void) {
        listener?.close()
        listener = nil
        isShuttingDown = true
        for connection in connections.values { connection.prepareForServerShutdown() }
        grantWaitingReservations()
        guard !connections.isEmpty else { return completion() }
        onShutdownComplete = { [before = onShutdownComplete] in
            before?()
            completion()
        }
    }

    // MARK: Connections

    private func accept(_ stream: any ByteStream, from host: String?) {
        let connection = ServerConnection(stream, from: host, server: self)
        connections[ObjectIdentifier(connection)] = connection
        if admission.tryAdmit(connection, at: scheduler.now) {
            connection.start()
        } else {
            connection.rejectOverCapacity()
        }
    }

    /// Returns whether one more connection may stay open after its response to discard the rest of the request body. If
    /// the result is true, the connection must call `releaseBodyDrainSlot` later.
    func tryAcquireBodyDrainSlot() -> Bool {
        guard bodyLingerCount < settings.maxBodyLingerConnections else { return false }
        bodyLingerCount += 1
        return true
    }

    func releaseBodyDrainSlot() { bodyLingerCount -= 1 }

    func removeClosedConnection(_ connection: ServerConnection) {
        connections[ObjectIdentifier(connection)] = nil
        guard connections.isEmpty, let onShutdownComplete else { return }
        self.onShutdownComplete = nil
        onShutdownComplete()
    }

    /// The value of the `Date` header, from which caches compute the age of a response.
    var currentDate: String {
        let second = scheduler.microsecondsSince1970 / 1_000_000
        if date.second != second { date = (second, Timestamp(milliseconds: Int64(second) * 1000).httpDate) }
        return date.text
    }

    // MARK: Response budget

    func reserveResponseBytes(_ bytes: Int, for connection: ServerConnection, _ grant: @escaping ResponseBudget.Grant) {
        guard bytes > settings.limits.smallBodyBytes else { return grant(true) }
        responseBudget.requestReservation(for: bytes, until: scheduler.now + settings.responseBudgetTimeout) {
            [self] isGranted in
            guard isGranted else { return grant(false) }
            // If the client disconnected while waiting for memory, release the reservation again.
            guard !connection.isClosed else {
                responseBudget.adjustUsedBytes(by: -bytes)
                return grant(false)
            }
            connection.reservedResponseBytes += bytes
            grant(true)
        }
        grantWaitingReservations()
    }

    /// Returns whether a response of this size may be buffered without a reservation.
    func canBufferResponse(_ bytes: Int) -> Bool {
        bytes <= settings.limits.smallBodyBytes
            || responseBudget.usedBytes + bytes <= settings.limits.maxBufferedResponseBytes
    }

    /// Adds `bytes`, which may be negative, to the memory used by unsent responses. Then grants the waiting
    /// reservations that fit.
    func adjustResponseBudget(by bytes: Int) {
        guard bytes != 0 else { return }
        responseBudget.adjustUsedBytes(by: bytes)
        grantWaitingReservations()
    }

    private func grantWaitingReservations() {
        // During shutdown, use a time in the distant future, so that all waiting memory reservations time out
        // immediately.
        for (grant, isGranted) in responseBudget.takeGrantedOrExpiredWaiters(
            at: isShuttingDown ? .distantFuture : scheduler.now)
        {
            grant(isGranted)
        }
        guard responseBudget.isUnderPressure, budgetTimer == nil else { return }
        budgetTimer = scheduler.schedule(after: .seconds(1)) { [self] in
            budgetTimer = nil
            for connection in connections.values { connection.closeIfStalled() }
            grantWaitingReservations()
        }
    }

    func dispatchRequest(_ request: Request, on connection: LoopBound<ServerConnection>) {
        // Handle cheap requests on the event loop, because switching to the global thread pool and back would cost more
        // than the request itself.
        Task.detached(executorPreference: runsInline(request) ? scheduler.taskExecutor : nil) { [scheduler, handler] in
            let response = await handler(request)
            scheduler.execute { connection.value.respond(with: response) }
        }
    }
}
