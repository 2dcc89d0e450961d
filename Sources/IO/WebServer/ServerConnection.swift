import ApusEventLoop
import ApusPrimitives
import HTTPTypes

/// The server's side of one client connection. It handles one request at a time, and pipelined input stays unparsed
/// until the response has been sent.
///
/// The connection has these states:
/// - head: Waits for a request, or reads its header.
/// - body: Reads the request body.
/// - handling: The route is processing the request. If that takes long, the response may start early (see
///   `ClientPresence.allowEarlyResponse`).
/// - writing: The kernel has not yet accepted the whole response.
/// - streaming: Sends an open-ended response. Input goes to `ResponseStream.onReceive`, or is discarded.
/// - lingering: The server has closed its sending side, and discards input until the client closes or a timeout
///   expires.
/// - closed: The final state.
final class ServerConnection: ByteStreamDelegate {
    private enum State {
        case head
        case body(RequestHead, BodyParser)
        case handling(RequestHead, ClientPresence)
        /// The response is being written. `hasUnreadRequest` is true if the client may not have sent its whole request.
        case writing(isLast: Bool, hasUnreadRequest: Bool = false)
        case streaming(ResponseStream)
        case lingering(LingerState)
        case closed
    }

    /// Tracks the input that a client still sends after its last response.
    private struct LingerState {
        let since: Instant
        /// When data was last received.
        var lastReceivedAt: Instant
        /// Whether the client was still sending its request body. If true, the longer `bodyLinger` and `maxBodyLinger`
        /// timeouts apply.
        let isDrainingBody: Bool
    }

    /// The client's IP address. Nil if unknown.
    let host: String?
    private let server: ConnectionManager
    private let stream: any ByteStream
    /// The reference through which routes on other threads reach this connection. All requests share it, which saves an
    /// allocation for each. `close` breaks the reference cycle.
    private var boundSelf: LoopBound<ServerConnection>?
    private var state = State.head
    private var clock: ConnectionClock
    private var timer: (any ScheduledAction)?
    private var timerDue: Instant?
    private var headParser: HeadParser
    /// Received bytes that have not been parsed yet.
    private var input: ArraySlice<UInt8> = []
    private var hasClientFinished = false
    /// The last finished request that has called `ClientPresence.onConnectionLoss`.
    private var watcher: ClientPresence?
    /// The number of `ServerSettings.keepAliveInterval` periods that have passed while handling the current request.
    private var keepAliveIntervals = 0
    /// Whether the response head has been sent while the route is still running.
    private var hasSentEarlyResponse = false
    /// Whether the connection was evicted, so that the current response is its last.
    private var isEvicted = false
    /// The bytes that this connection has reserved from the server's memory budget for responses.
    var reservedResponseBytes = 0
    /// The number of unsent response bytes, and the time since which that number has not changed. Nil until
    /// `closeIfStalled` first checks the current response.
    private var progress: (left: Int, since: Instant)?

    init(_ stream: any ByteStream, from host: String?, server: ConnectionManager) {
        self.host = host
        self.server = server
        self.stream = stream
        clock = ConnectionClock(server.settings, at: server.scheduler.now)
        headParser = HeadParser(server.settings.limits)
    }

    private var now: Instant { server.scheduler.now }
    /// Whether the connection accepts no further requests.
    private var isClosing: Bool { hasClientFinished || isEvicted || server.isShuttingDown }
    var isClosed: Bool { if case .closed = state { true } else { false } }
    var isIdle: Bool { clock.phase == .idle }
    /// When the connection entered its current phase.
    var since: Instant { clock.since }

    func start() {
        stream.setDelegate(self)
        stream.setReading(true)
        scheduleTimeoutCheck()
    }

    /// Sends an error response and closes the connection, because the server is at its connection limit.
    func rejectOverCapacity() {
        stream.setDelegate(self)
        stream.setReading(true)
        respondAndClose(with: server.faultResponse(.tooManyConnections))
    }

    /// Closes the connection to admit another client. A request that has reached its route still gets a response, and a
    /// long poll ends immediately.
    func evict() {
        isEvicted = true
        switch state {
        case .head where isIdle: beginLingeringClose()
        case .head, .body: respondAndClose(with: server.faultResponse(.tooManyConnections))
        case .handling(_, let client): client.markDisconnected()
        case .writing, .streaming: close()
        case .lingering, .closed: break
        }
    }

    /// Discards the request body to free memory for another client. The error response is sent once the rest of the
    /// body has arrived.
    func discardRequestBody() {
        guard case .body(let head, var body) = state else { return }
        body.isDropped = true
        state = .body(head, body)
    }

    // MARK: ByteStreamDelegate

    /// Never called, because the server only has inbound connections.
    func didConnect() {}

    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        switch state {
        case .streaming(let handle):
            handle.onReceive?(bytes)
            return
        case .lingering(var lingerState):
            lingerState.lastReceivedAt = now
            state = .lingering(lingerState)
            return
        case .closed: return
        case .head, .body, .handling, .writing: break
        }
        if input.isEmpty { input = Array(bytes)[...] } else { input.append(contentsOf: bytes) }
        parseInput()
    }

    func remoteDidFinish() {
        hasClientFinished = true
        reportConnectionLoss()
        switch state {
        // The client has stopped sending, so close the connection and discard any incomplete request.
        case .head, .body, .streaming, .lingering: close()
        case .handling(_, let client): client.markDisconnected()
        case .writing, .closed: break
        }
    }

    func didDrain() {
        switch state {
        case .writing(let isLast, let hasUnreadRequest):
            closeOrAwaitNextRequest(isLastResponse: isLast, hasUnreadRequest: hasUnreadRequest)
        case .streaming(let stream):
            clock.enter(.streaming, at: now)
            stream.onCaughtUp?()
        case .head, .body, .handling, .lingering, .closed: break
        }
    }

    func didFail(_ error: SystemError) {
        reportConnectionLoss()
        close()
    }

    private func reportConnectionLoss() {
        if case .handling(_, let client) = state { client.markConnectionLost() }
        watcher.take()?.markConnectionLost()
    }

    // MARK: Requests

    private func parseInput() {
        do throws(RequestFault) {
            while true {
                switch state {
                case .head: guard try tryParseCompleteHead() else { return scheduleTimeoutCheck() }
                case .body: guard try tryParseBodyAndDispatchRequest() else { return scheduleTimeoutCheck() }
                case .handling, .writing:
                    scheduleTimeoutCheck()
                    // Stop reading if the client pipelines too far ahead, to apply backpressure.
                    if input.count > server.settings.limits.readAheadBytes { stream.setReading(false) }
                    return
                case .streaming, .lingering, .closed: return
                }
            }
        } catch {
            respondAndClose(with: server.faultResponse(error))
        }
    }

    /// Parses the request head, and returns whether it is complete.
    private func tryParseCompleteHead() throws(RequestFault) -> Bool {
        guard !input.isEmpty else { return false }
        if clock.phase == .idle { clock.enter(.head, at: now) }
        guard let (head, length) = try headParser.parse(input) else { return false }
        input = input.dropFirst(length)
        let body = try BodyParser(head, limit: server.settings.limits.bodyBytes)
        if !body.isDone, input.isEmpty, !head.isHTTP10, head.headers[.expect]?.lowercased() == "100-continue" {
            stream.write(Array("HTTP/1.1 100 Continue\r\n\r\n".utf8))
        }
        clock.enter(.body(0), at: now)
        state = .body(head, body)
        return true
    }

    private func tryParseBodyAndDispatchRequest() throws(RequestFault) -> Bool {
        guard case .body(let head, var body) = state else { return false }
        // Clear the state so that `body` is the only reference to its buffer. Otherwise each append would copy the
        // whole buffer.
        state = .closed
        do throws(RequestFault) {
            try body.parse(&input)
        } catch {
            state = .head
            throw error
        }
        // Reserve memory only for the bytes received, because a client could otherwise exhaust the budget just by
        // declaring a large body.
        if !body.isDropped, !server.admission.tryReserveBodyBytes(body.count, for: self) { body.isDropped = true }
        guard body.isDone else {
            clock.recordBodyProgress(receivedBytes: body.count)
            state = .body(head, body)
            return false
        }
        server.admission.recordBodyReceived(on: self)
        clock.enter(.handling, at: now)
        keepAliveIntervals = 0
        let connection = boundSelf ?? LoopBound(self, on: server.scheduler)
        boundSelf = connection
        let client = ClientPresence(host: host) { bytes, grant in
            connection.execute { $0.server.reserveResponseBytes(bytes, for: $0, grant) }
        }
        state = .handling(head, client)
        if body.isDropped {
            respond(with: server.faultResponse(.bodyBudgetExhausted))
        } else {
            server.dispatchRequest(Request(head, body: body.body, client: client), on: connection)
        }
        return true
    }

    // MARK: Responses

    func respond(with response: Response) {
        server.admission.releaseBodyBytes(of: self)
        // The client may have disconnected while the request was being handled.
        guard case .handling(let head, let client) = state else { return setReservedResponseBytes(0) }
        if client.watchesConnection { watcher = head.isKeepAlive && !isClosing ? client : nil }
        if hasSentEarlyResponse {
            return finishEarlyResponse(response, for: head, fallback: client.earlyResponse?.response)
        }
        if let producer = response.stream, head.method != .head { return beginStreaming(response, producer: producer) }
        let isLast = !head.isKeepAlive || isClosing
        var response = response
        if head.method == .get, reservedResponseBytes == 0, !server.canBufferResponse(response.body.count) {
            response = server.faultResponse(.responseBudgetExhausted)
        }
        write(
            response, includingBody: head.method != .head,
            disposition: isLast ? .close : head.isHTTP10 ? .explicitKeepAlive : .keepAlive)
    }

    /// Sends an error response for a request that cannot reach a route, and closes the connection.
    private func respondAndClose(with response: Response) {
        server.admission.releaseBodyBytes(of: self)
        write(response, includingBody: true, disposition: .close, hasUnreadRequest: true)
    }

    private func write(
        _ response: Response, includingBody: Bool, disposition: Response.ConnectionDisposition,
        hasUnreadRequest: Bool = false
    ) {
        let mayHaveBody = response.status.code != 204 && response.status.code != 304 && response.stream == nil
        var bytes = response.encodedHead(
            framing: mayHaveBody ? .length(response.body.count) : .none, disposition: disposition,
            date: server.currentDate)
        if includingBody, response.body.count <= 64 << 10 {
            bytes += response.body
            stream.write(bytes)
        } else {
            stream.write(bytes)
            if includingBody { stream.write(response.body) }
        }
        let isLast = if case .close = disposition { true } else { false }
        waitForResponseToDrain(
            bodyBytes: includingBody ? response.body.count : 0, isLastResponse: isLast,
            hasUnreadRequest: hasUnreadRequest)
    }

    /// Finishes the response if it has been sent completely, and otherwise waits until the socket has accepted the
    /// rest. A large body counts toward the server's response memory budget during the wait.
    private func waitForResponseToDrain(bodyBytes bytes: Int, isLastResponse: Bool, hasUnreadRequest: Bool = false) {
        guard stream.queuedBytes > 0 else {
            return closeOrAwaitNextRequest(isLastResponse: isLastResponse, hasUnreadRequest: hasUnreadRequest)
        }
        state = .writing(isLast: isLastResponse, hasUnreadRequest: hasUnreadRequest)
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
        setReservedResponseBytes(bytes > server.settings.limits.smallBodyBytes ? bytes : 0)
    }

    /// Keeps proxies from timing out while a route is still running. If the route allows an early response, sends the
    /// response head once, and then one space per call.
    private func sendKeepAlivePadding() {
        keepAliveIntervals += 1
        clock.enter(.handling, at: now)
        scheduleTimeoutCheck()
        guard case .handling(let head, let client) = state, head.method != .head,
            let earlyResponse = client.earlyResponse,
            hasSentEarlyResponse || keepAliveIntervals >= earlyResponse.afterKeepAliveIntervals
        else { return }
        if !hasSentEarlyResponse {
            hasSentEarlyResponse = true
            // HTTP/1.0 has no chunked encoding, so closing the connection marks the end of the response.
            let isLast = !head.isKeepAlive || head.isHTTP10
            stream.write(
                earlyResponse.response.encodedHead(
                    framing: head.isHTTP10 ? .none : .chunks, disposition: isLast ? .close : .keepAlive,
                    date: server.currentDate))
        }
        stream.write(Array((head.isHTTP10 ? " " : "1\r\n \r\n").utf8))
    }

    /// Sends the body of a response whose head was sent early.
    private func finishEarlyResponse(_ response: Response, for head: RequestHead, fallback: Response?) {
        hasSentEarlyResponse = false
        let body = response.status.kind == .successful ? response.body : fallback?.body ?? []
        guard !body.isEmpty, reservedResponseBytes > 0 || server.canBufferResponse(body.count) else {
            // Close the connection without completing the response. The HTTP status has already been sent, so this is
            // the only way to signal the failure.
            setReservedResponseBytes(0)
            return close()
        }
        if head.isHTTP10 {
            stream.write(body)
        } else {
            stream.write(Array("\(String(body.count, radix: 16))\r\n".utf8))
            stream.write(body)
            stream.write(Array("\r\n0\r\n\r\n".utf8))
        }
        waitForResponseToDrain(bodyBytes: body.count, isLastResponse: !head.isKeepAlive || head.isHTTP10 || isClosing)
    }

    private func setReservedResponseBytes(_ bytes: Int) {
        let change = bytes - reservedResponseBytes
        reservedResponseBytes = bytes
        progress = nil
        server.adjustResponseBudget(by: change)
    }

    /// Closes the connection if the client has stopped reading a large response. Called only while the server is short
    /// of memory for responses.
    func closeIfStalled() {
        guard case .writing = state, reservedResponseBytes > 0 else { return }
        if progress?.left != stream.queuedBytes { progress = (stream.queuedBytes, now) }
        if let since = progress?.since, now - since >= server.settings.stallTimeout { close() }
    }

    private func beginStreaming(_ response: Response, producer: @Sendable (ResponseStream) -> Void) {
        guard !hasClientFinished, !isEvicted else { return close() }
        let handle = ResponseStream(self)
        setReservedResponseBytes(0)
        state = .streaming(handle)
        clock.enter(.streaming, at: now)
        let early = input
        input = []
        // Detect a client machine that disappears without closing the connection.
        stream.setAcknowledgementTimeout(server.settings.transferGrace)
        // Keep reading to detect when the client disconnects.
        stream.setReading(true)
        let disposition: Response.ConnectionDisposition = response.status == .switchingProtocols ? .upgrade : .close
        writeStreamBytes(
            response.encodedHead(framing: .none, disposition: disposition, date: server.currentDate) + response.body)
        producer(handle)
        if !early.isEmpty { early.withUnsafeBytes { handle.onReceive?($0) } }
        if server.isShuttingDown { prepareForServerShutdown() }
    }

    var hasQueuedBytes: Bool { stream.queuedBytes > 0 }

    func writeStreamBytes(_ bytes: [UInt8]) {
        guard case .streaming = state else { return }
        let wasBehind = hasQueuedBytes
        stream.write(bytes)
        // Start the slow-reader timeout when the client first falls behind. The client then has as much time to catch
        // up as it would have to read a normal response.
        guard hasQueuedBytes, !wasBehind else { return }
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
    }

    func endStream() {
        guard case .streaming(let handle) = state else { return }
        state = .writing(isLast: true)
        handle.detachAndNotifyEnd()
        guard hasQueuedBytes else { return closeOrAwaitNextRequest(isLastResponse: true) }
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
    }

    private func closeOrAwaitNextRequest(isLastResponse: Bool, hasUnreadRequest: Bool = false) {
        setReservedResponseBytes(0)
        guard !isLastResponse else { return beginLingeringClose(hasUnreadRequest: hasUnreadRequest) }
        state = .head
        clock.enter(input.isEmpty ? .idle : .head, at: now)
        stream.setReading(true)
        guard !input.isEmpty else {
            // Replace the empty slice with a new one, because the old slice still retains the buffer of the last
            // request.
            input = []
            return scheduleTimeoutCheck()
        }
        // Parse the next request in a new job, so that a client that pipelines many requests cannot starve the others.
        server.scheduler.executeLater { [self] in parseInput() }
    }

    // MARK: Closing

    private func beginLingeringClose(hasUnreadRequest: Bool = false) {
        watcher = nil
        guard !hasClientFinished else {
            stream.finishWriting()
            return close()
        }
        state = .lingering(
            LingerState(
                since: now, lastReceivedAt: now, isDrainingBody: hasUnreadRequest && server.tryAcquireBodyDrainSlot()))
        input = []
        server.admission.remove(self)
        stream.finishWriting()
        stream.setReading(true)
        closeWhenLingerTimeoutExpires()
    }

    private func closeWhenLingerTimeoutExpires() {
        guard case .lingering(let lingerState) = state else { return }
        let settings = server.settings
        let end =
            lingerState.isDrainingBody && !server.isShuttingDown
            ? min(lingerState.lastReceivedAt + settings.bodyLinger, lingerState.since + settings.maxBodyLinger)
            : lingerState.since + settings.linger
        guard end > now else { return close() }
        timer?.cancel()
        timer = server.scheduler.schedule(after: end - now) { [self] in closeWhenLingerTimeoutExpires() }
    }

    private func close() {
        let last = state
        state = .closed
        watcher = nil
        boundSelf = nil
        input = []
        timer?.cancel()
        timer = nil
        switch last {
        case .closed: return
        case .lingering(let lingerState): if lingerState.isDrainingBody { server.releaseBodyDrainSlot() }
        case .handling(_, let client): client.markDisconnected()
        case .streaming(let handle): handle.detachAndNotifyEnd()
        case .head, .body, .writing: break
        }
        server.admission.remove(self)
        stream.close()
        // Release the reserved response memory, unless the route is still running. A running route may be using that
        // memory, so its reservation lasts until the route responds.
        if case .handling = last {} else { setReservedResponseBytes(0) }
        server.removeClosedConnection(self)
    }

    /// Closes the connection if it is idle, and ends a long poll or stream, because the server is shutting down.
    func prepareForServerShutdown() {
        switch state {
        case .head where input.isEmpty: beginLingeringClose()
        case .handling(_, let client): client.markDisconnected()
        case .streaming(let handle):
            if let shutdownHandler = handle.onServerShutdown {
                handle.onServerShutdown = nil
                shutdownHandler()
            }
            endStream()
        case .lingering: closeWhenLingerTimeoutExpires()
        case .head, .body, .writing, .closed: break
        }
    }

    // MARK: Timeouts

    /// Schedules a timeout check for the current deadline, unless an earlier check is already scheduled. An earlier
    /// check reschedules itself, so most requests need no new timer.
    private func scheduleTimeoutCheck() {
        switch state {
        case .closed, .lingering: return
        case .head, .body, .handling, .writing, .streaming: break
        }
        guard let deadline = clock.deadline else { return }
        if let timerDue, timerDue <= deadline { return }
        timer?.cancel()
        timerDue = deadline
        timer = server.scheduler.schedule(after: deadline - now) { [self] in
            timer = nil
            timerDue = nil
            enforceExpiredTimeout()
        }
    }

    private func enforceExpiredTimeout() {
        switch clock.expiredTimeout(at: now) {
        case nil: scheduleTimeoutCheck()
        case .idle: beginLingeringClose()
        case .slowReader: close()
        case .keepAliveDue: sendKeepAlivePadding()
        case .slowHead: respondAndClose(with: server.faultResponse(.slowHead))
        case .slowBody: respondAndClose(with: server.faultResponse(.slowBody))
        }
    }
}
