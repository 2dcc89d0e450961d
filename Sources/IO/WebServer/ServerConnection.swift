import ApusEventLoop
import ApusPrimitives
import HTTPTypes

/// One client's connection. One request at a time: what comes behind it waits unparsed until the answer has left.
///
/// - head: waits for a request, or reads its header.
/// - body: reads the body.
/// - answering: the request is with its route. If that takes long, the answer may begin meanwhile: see `ClientPresence.mayBegin`.
/// - writing: the system has not taken the whole answer.
/// - streaming: an answer without an end; what the client sends is dropped.
/// - lingering: our side is ended; what still comes is dropped, until the client ends its side or the time is up.
/// - closed.
///
/// `@unchecked`: only touched on the loop.
final class ServerConnection: ByteStreamDelegate, @unchecked Sendable {
    private enum State {
        case head
        case body(RequestHead, BodyParser)
        case handling(RequestHead, ClientPresence)
        /// - Parameter hasMore: the client has not sent all of its request.
        case writing(isLast: Bool, hasUnreadRequest: Bool = false)
        case streaming(ResponseStream)
        case lingering(LingerState)
        case closed
    }

    /// What a client still sends after its last answer.
    private struct LingerState {
        let since: Instant
        /// When something came last.
        var lastReceivedAt: Instant
        /// It had not sent all of its request.
        let isDrainingBody: Bool
    }

    /// Where its client is.
    let host: String?
    private let server: HTTPServer
    private let stream: any ByteStream
    private var state = State.head
    private var clock: ConnectionClock
    private var timer: (any ScheduledAction)?
    private var timerDue: Instant?
    private var headParser: HeadParser
    /// Has come, and is not parsed.
    private var input: ArraySlice<UInt8> = []
    private var hasClientFinished = false
    /// How long the client has heard nothing of its answer, in `ServerSettings.quietTime`.
    private var keepAliveIntervals = 0
    /// The answer has begun, and its route is still at work.
    private var hasSentEarlyResponse = false
    /// It has given way: the answer that is being made is its last.
    private var isEvicted = false
    /// Its part of the server's room for answers.
    var reservedResponseBytes = 0
    /// How much of the answer the client had left when it last took something, and when that was seen.
    private var progress: (left: Int, since: Instant)?

    init(_ stream: any ByteStream, from host: String?, server: HTTPServer) {
        self.host = host
        self.server = server
        self.stream = stream
        clock = ConnectionClock(server.settings, at: server.scheduler.now)
        headParser = HeadParser(server.settings.limits)
    }

    private var now: Instant { server.scheduler.now }
    /// No further request is read.
    private var isClosing: Bool { hasClientFinished || isEvicted || server.isShuttingDown }
    var isClosed: Bool { if case .closed = state { true } else { false } }
    var isIdle: Bool { clock.phase == .idle }
    /// When it began what it does now.
    var since: Instant { clock.since }

    func start() {
        stream.setDelegate(self)
        stream.setReading(true)
        scheduleTimeoutCheck()
    }

    /// One too many.
    func rejectOverCapacity() {
        stream.setDelegate(self)
        stream.setReading(true)
        respondAndClose(with: server.faultResponse(.tooManyConnections))
    }

    /// Another client needs its place. A request that has reached its route is still answered, a long poll at once.
    func evict() {
        isEvicted = true
        switch state {
        case .head where isIdle: beginLingering()
        case .head, .body: respondAndClose(with: server.faultResponse(.tooManyConnections))
        case .handling(_, let client): client.markLeft()
        case .writing, .streaming: close()
        case .lingering, .closed: break
        }
    }

    /// Another client needs the room of its body. It is told so when it has sent the rest.
    func dropBody() {
        guard case .body(let head, var body) = state else { return }
        body.isDropped = true
        state = .body(head, body)
    }

    // MARK: ByteStreamDelegate

    /// Only those are asked for that others have made.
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
        switch state {
        // Half a request is none.
        case .head, .body, .streaming, .lingering: close()
        case .handling(_, let client): client.markLeft()
        case .writing, .closed: break
        }
    }

    func didDrain() {
        switch state {
        case .writing(let isLast, let hasUnreadRequest):
            handleResponseSent(isLast: isLast, hasUnreadRequest: hasUnreadRequest)
        case .streaming(let stream):
            clock.enter(.streaming, at: now)
            stream.onCaughtUp?()
        case .head, .body, .handling, .lingering, .closed: break
        }
    }

    func didFail(_ error: SystemError) { close() }

    // MARK: Requests

    private func parseInput() {
        do throws(RequestFault) {
            while true {
                switch state {
                case .head: guard try readHead() else { return scheduleTimeoutCheck() }
                case .body: guard try readBody() else { return scheduleTimeoutCheck() }
                case .handling, .writing:
                    scheduleTimeoutCheck()
                    // More than a few requests ahead is not read, and slows the client down.
                    if input.count > server.settings.limits.readAheadBytes { stream.setReading(false) }
                    return
                case .streaming, .lingering, .closed: return
                }
            }
        } catch {
            respondAndClose(with: server.faultResponse(error))
        }
    }

    /// - Returns: whether it has come whole.
    private func readHead() throws(RequestFault) -> Bool {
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

    private func readBody() throws(RequestFault) -> Bool {
        guard case .body(let head, var body) = state else { return false }
        // One owner, or each part that comes would copy the whole.
        state = .closed
        do throws(RequestFault) {
            try body.parse(&input)
        } catch {
            state = .head
            throw error
        }
        // It takes room as it comes: to announce a large one costs a client nothing.
        if !body.isDropped, !server.admission.reserveBodyBytes(body.count, for: self) { body.isDropped = true }
        guard body.isDone else {
            clock.recordBodyProgress(to: body.count)
            state = .body(head, body)
            return false
        }
        server.admission.releaseBodyBytes(self)
        clock.enter(.handling, at: now)
        keepAliveIntervals = 0
        let client = ClientPresence(host: host) { [self, server] bytes, grant in
            server.scheduler.execute { server.reserveResponseBytes(bytes, for: self, grant) }
        }
        state = .handling(head, client)
        if body.isDropped {
            respond(server.faultResponse(.bodyBudgetExhausted))
        } else {
            server.dispatchRequest(Request(head, body: body.body, client: client), on: self)
        }
        return true
    }

    // MARK: Responses

    func respond(_ response: Response) {
        // Its client may have left while the answer was made.
        guard case .handling(let head, let client) = state else { return setReservedResponseBytes(0) }
        if hasSentEarlyResponse {
            return finishEarlyResponse(response, for: head, fallback: client.earlyResponse?.response)
        }
        if let begin = response.stream, head.method != .head { return beginStream(response, begin) }
        let isLast = !head.isKeepAlive || isClosing
        var response = response
        if head.method == .get, reservedResponseBytes == 0, !server.canBufferResponse(response.body.count) {
            response = server.faultResponse(.responseBudgetExhausted)
        }
        write(
            response, hasBody: head.method != .head, isLast ? .close : head.isHTTP10 ? .explicitKeepAlive : .keepAlive)
    }

    /// Answers what cannot be answered by a route, and ends the connection.
    private func respondAndClose(with response: Response) {
        server.admission.releaseBodyBytes(self)
        write(response, hasBody: true, .close, hasUnreadRequest: true)
    }

    private func write(
        _ response: Response, hasBody: Bool, _ disposition: Response.ConnectionDisposition,
        hasUnreadRequest: Bool = false
    ) {
        let mayHaveBody = response.status.code != 204 && response.status.code != 304 && response.stream == nil
        var bytes = response.encodedHead(
            mayHaveBody ? .length(response.body.count) : .none, disposition, date: server.currentDate)
        if hasBody, response.body.count <= 64 << 10 {
            bytes += response.body
            stream.write(bytes)
        } else {
            stream.write(bytes)
            if hasBody { stream.write(response.body) }
        }
        let isLast = if case .close = disposition { true } else { false }
        handleResponseQueued(hasBody ? response.body.count : 0, isLast: isLast, hasUnreadRequest: hasUnreadRequest)
    }

    /// - Parameter bytes: of the body.
    private func handleResponseQueued(_ bytes: Int, isLast: Bool, hasUnreadRequest: Bool = false) {
        guard stream.queuedBytes > 0 else {
            return handleResponseSent(isLast: isLast, hasUnreadRequest: hasUnreadRequest)
        }
        state = .writing(isLast: isLast, hasUnreadRequest: hasUnreadRequest)
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
        setReservedResponseBytes(bytes > server.settings.limits.smallBodyBytes ? bytes : 0)
    }

    /// Its route is at work, and the client has heard nothing for a while.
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
            // Without chunks the end of the connection is that of the answer.
            let isLast = !head.isKeepAlive || head.isHTTP10
            stream.write(
                earlyResponse.response.encodedHead(
                    head.isHTTP10 ? .none : .chunks, isLast ? .close : .keepAlive, date: server.currentDate))
        }
        stream.write(Array((head.isHTTP10 ? " " : "1\r\n \r\n").utf8))
    }

    /// The rest of an answer that has begun.
    private func finishEarlyResponse(_ response: Response, for head: RequestHead, fallback other: Response?) {
        hasSentEarlyResponse = false
        let body = response.status.kind == .successful ? response.body : other?.body ?? []
        guard !body.isEmpty, reservedResponseBytes > 0 || server.canBufferResponse(body.count) else {
            // Half an answer says that there is none.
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
        handleResponseQueued(body.count, isLast: !head.isKeepAlive || head.isHTTP10 || isClosing)
    }

    private func setReservedResponseBytes(_ bytes: Int) {
        let change = bytes - reservedResponseBytes
        reservedResponseBytes = bytes
        progress = nil
        server.adjustResponseBudget(by: change)
    }

    /// There is no room for others, and this client does not read.
    func closeIfStalled() {
        guard case .writing = state, reservedResponseBytes > 0 else { return }
        if progress?.left != stream.queuedBytes { progress = (stream.queuedBytes, now) }
        if let since = progress?.since, now - since >= server.settings.stallTimeout { close() }
    }

    private func beginStream(_ response: Response, _ begin: @Sendable (ResponseStream) -> Void) {
        guard !hasClientFinished, !isEvicted else { return close() }
        let handle = ResponseStream(self)
        setReservedResponseBytes(0)
        state = .streaming(handle)
        clock.enter(.streaming, at: now)
        let early = input
        input = []
        // Its machine may vanish without a word.
        stream.setAcknowledgementTimeout(server.settings.transferGrace)
        // Only to hear that the client leaves.
        stream.setReading(true)
        let disposition: Response.ConnectionDisposition = response.status == .switchingProtocols ? .upgrade : .close
        writeStreamBytes(response.encodedHead(.none, disposition, date: server.currentDate) + response.body)
        begin(handle)
        if !early.isEmpty { early.withUnsafeBytes { handle.onReceive?($0) } }
        if server.isShuttingDown { handleServerShutdown() }
    }

    var hasQueuedBytes: Bool { stream.queuedBytes > 0 }

    func writeStreamBytes(_ bytes: [UInt8]) {
        guard case .streaming = state else { return }
        let wasBehind = hasQueuedBytes
        stream.write(bytes)
        // From the first byte that the client does not take: it has to catch up in the time of an answer.
        guard hasQueuedBytes, !wasBehind else { return }
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
    }

    func endStream() {
        guard case .streaming(let handle) = state else { return }
        state = .writing(isLast: true)
        handle.handleStreamEnded()
        guard hasQueuedBytes else { return handleResponseSent(isLast: true) }
        clock.enter(.writing(stream.queuedBytes), at: now)
        scheduleTimeoutCheck()
    }

    private func handleResponseSent(isLast: Bool, hasUnreadRequest: Bool = false) {
        setReservedResponseBytes(0)
        guard !isLast else { return beginLingering(hasUnreadRequest: hasUnreadRequest) }
        state = .head
        clock.enter(input.isEmpty ? .idle : .head, at: now)
        stream.setReading(true)
        guard !input.isEmpty else {
            // An empty slice still holds the bytes of the last request.
            input = []
            return scheduleTimeoutCheck()
        }
        // Not from here: a client that sends many requests at once would never let the others have a turn.
        server.scheduler.execute { [self] in parseInput() }
    }

    // MARK: The end

    private func beginLingering(hasUnreadRequest: Bool = false) {
        guard !hasClientFinished else {
            stream.finishWriting()
            return close()
        }
        state = .lingering(
            LingerState(since: now, lastReceivedAt: now, isDrainingBody: hasUnreadRequest && server.beginBodyLinger()))
        input = []
        server.admission.remove(self)
        stream.finishWriting()
        stream.setReading(true)
        checkLingerTimeout()
    }

    private func checkLingerTimeout() {
        guard case .lingering(let lingerState) = state else { return }
        let settings = server.settings
        let end =
            lingerState.isDrainingBody && !server.isShuttingDown
            ? min(lingerState.lastReceivedAt + settings.bodyLinger, lingerState.since + settings.maxBodyLinger)
            : lingerState.since + settings.linger
        guard end > now else { return close() }
        timer?.cancel()
        timer = server.scheduler.schedule(after: end - now) { [self] in checkLingerTimeout() }
    }

    private func close() {
        let last = state
        state = .closed
        input = []
        timer?.cancel()
        timer = nil
        switch last {
        case .closed: return
        case .lingering(let lingerState): if lingerState.isDrainingBody { server.endBodyLinger() }
        case .handling(_, let client): client.markLeft()
        case .streaming(let handle): handle.handleStreamEnded()
        case .head, .body, .writing: break
        }
        server.admission.remove(self)
        stream.close()
        // A route that is still at work may have made what it has asked room for.
        if case .handling = last {} else { setReservedResponseBytes(0) }
        server.handleConnectionClosed(self)
    }

    /// The server wants to end: who waits for nothing is let go, who waits for news gets what there is.
    func handleServerShutdown() {
        switch state {
        case .head where input.isEmpty: beginLingering()
        case .handling(_, let client): client.markLeft()
        case .streaming(let handle):
            if let shutdownHandler = handle.onServerShutdown {
                handle.onServerShutdown = nil
                shutdownHandler()
            }
            endStream()
        case .lingering: checkLingerTimeout()
        case .head, .body, .writing, .closed: break
        }
    }

    // MARK: The time

    /// Sees to it that the timer fires no later than the clock's deadline. It may fire earlier, and is set again then: so
    /// that most requests set none.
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
            checkTimeouts()
        }
    }

    private func checkTimeouts() {
        switch clock.expiredTimeout(at: now) {
        case nil: scheduleTimeoutCheck()
        case .idle: beginLingering()
        case .slowReader: close()
        case .keepAliveDue: sendKeepAlivePadding()
        case .slowHead: respondAndClose(with: server.faultResponse(.slowHead))
        case .slowBody: respondAndClose(with: server.faultResponse(.slowBody))
        }
    }
}
