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
        case answering(RequestHead, ClientPresence)
        /// - Parameter hasMore: the client has not sent all of its request.
        case writing(isLast: Bool, hasMore: Bool = false)
        case streaming(ResponseStream)
        case lingering(Rest)
        case closed
    }

    /// What a client still sends after its last answer.
    private struct Rest {
        let since: Instant
        /// When something came last.
        var heard: Instant
        /// It had not sent all of its request.
        let isOfBody: Bool
    }

    /// Where its client is.
    let host: String?
    private let server: HTTPServer
    private let stream: any ByteStream
    private var state = State.head
    private var clock: ConnectionClock
    private var timer: (any ScheduledAction)?
    private var timerDue: Instant?
    private var heads: HeadParser
    /// Has come, and is not parsed.
    private var input: ArraySlice<UInt8> = []
    private var hasClientFinished = false
    /// How long the client has heard nothing of its answer, in `ServerSettings.quietTime`.
    private var quietTimes = 0
    /// The answer has begun, and its route is still at work.
    private var hasBegun = false
    /// It has given way: the answer that is being made is its last.
    private var isGivingWay = false
    /// Its part of the server's room for answers.
    var heldBytes = 0
    /// How much of the answer the client had left when it last took something, and when that was seen.
    private var progress: (left: Int, since: Instant)?

    init(_ stream: any ByteStream, from host: String?, server: HTTPServer) {
        self.host = host
        self.server = server
        self.stream = stream
        clock = ConnectionClock(server.settings, at: server.scheduler.now)
        heads = HeadParser(server.settings.limits)
    }

    private var now: Instant { server.scheduler.now }
    /// No further request is read.
    private var isEnding: Bool { hasClientFinished || isGivingWay || server.isEnding }
    var isClosed: Bool { if case .closed = state { true } else { false } }
    var isIdle: Bool { clock.phase == .idle }
    /// When it began what it does now.
    var since: Instant { clock.since }

    func start() {
        stream.setDelegate(self)
        stream.read(true)
        watch()
    }

    /// One too many.
    func refuse() {
        stream.setDelegate(self)
        stream.read(true)
        end(with: server.describe(.tooManyConnections))
    }

    /// Another client needs its place. A request that has reached its route is still answered, a long poll at once.
    func giveWay() {
        isGivingWay = true
        switch state {
        case .head where isIdle: linger()
        case .head, .body: end(with: server.describe(.tooManyConnections))
        case .answering(_, let client): client.left()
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
    func connected() {}

    func received(_ bytes: UnsafeRawBufferPointer) {
        switch state {
        case .streaming(let handle):
            handle.onReceive?(bytes)
            return
        case .lingering(var rest):
            rest.heard = now
            state = .lingering(rest)
            return
        case .closed: return
        case .head, .body, .answering, .writing: break
        }
        if input.isEmpty { input = Array(bytes)[...] } else { input.append(contentsOf: bytes) }
        read()
    }

    func remoteFinished() {
        hasClientFinished = true
        switch state {
        // Half a request is none.
        case .head, .body, .streaming, .lingering: close()
        case .answering(_, let client): client.left()
        case .writing, .closed: break
        }
    }

    func drained() {
        switch state {
        case .writing(let isLast, let hasMore): answered(isLast: isLast, hasMore: hasMore)
        case .streaming(let stream):
            clock.enter(.streaming, at: now)
            stream.onCaughtUp?()
        case .head, .body, .answering, .lingering, .closed: break
        }
    }

    func failed(_ error: SystemError) { close() }

    // MARK: Requests

    private func read() {
        do throws(RequestFault) {
            while true {
                switch state {
                case .head: guard try readHead() else { return watch() }
                case .body: guard try readBody() else { return watch() }
                case .answering, .writing:
                    watch()
                    // More than a few requests ahead is not read, and slows the client down.
                    if input.count > server.settings.limits.aheadBytes { stream.read(false) }
                    return
                case .streaming, .lingering, .closed: return
                }
            }
        } catch {
            end(with: server.describe(error))
        }
    }

    /// - Returns: whether it has come whole.
    private func readHead() throws(RequestFault) -> Bool {
        guard !input.isEmpty else { return false }
        if clock.phase == .idle { clock.enter(.head, at: now) }
        guard let (head, length) = try heads.parse(input) else { return false }
        input = input.dropFirst(length)
        let body = try BodyParser(head, limit: server.settings.limits.bodyBytes)
        if !body.isDone, input.isEmpty, !head.isOld, head.headers[.expect]?.lowercased() == "100-continue" {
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
            try body.take(&input)
        } catch {
            state = .head
            throw error
        }
        // It takes room as it comes: to announce a large one costs a client nothing.
        if !body.isDropped, !server.admission.keep(body.count, of: self) { body.isDropped = true }
        guard body.isDone else {
            clock.progressed(to: body.count)
            state = .body(head, body)
            return false
        }
        server.admission.release(self)
        clock.enter(.answering, at: now)
        quietTimes = 0
        let client = ClientPresence(host: host) { [self, server] bytes, grant in
            server.scheduler.execute { server.askForRoom(bytes, for: self, grant) }
        }
        state = .answering(head, client)
        if body.isDropped {
            respond(server.describe(.noRoomForBody))
        } else {
            server.answer(Request(head, body: body.body, client: client), on: self)
        }
        return true
    }

    // MARK: Responses

    func respond(_ response: Response) {
        // Its client may have left while the answer was made.
        guard case .answering(let head, let client) = state else { return hold(0) }
        if hasBegun { return end(response, of: head, or: client.beginning?.response) }
        if let begin = response.stream, head.method != .head { return beginStream(response, begin) }
        let isLast = !head.isKeepAlive || isEnding
        var response = response
        if head.method == .get, heldBytes == 0, !server.mayKeep(response.body.count) {
            response = server.describe(.noRoomForAnswer)
        }
        write(response, hasBody: head.method != .head, isLast ? .closes : head.isOld ? .staysOld : .stays)
    }

    /// Answers what cannot be answered by a route, and ends the connection.
    private func end(with response: Response) {
        server.admission.release(self)
        write(response, hasBody: true, .closes, hasMore: true)
    }

    private func write(_ response: Response, hasBody: Bool, _ ending: Response.Ending, hasMore: Bool = false) {
        let mayHaveBody = response.status.code != 204 && response.status.code != 304 && response.stream == nil
        var bytes = response.encodedHead(
            mayHaveBody ? .length(response.body.count) : .none, ending, date: server.currentDate)
        if hasBody, response.body.count <= 64 << 10 {
            bytes += response.body
            stream.write(bytes)
        } else {
            stream.write(bytes)
            if hasBody { stream.write(response.body) }
        }
        let isLast = if case .closes = ending { true } else { false }
        written(hasBody ? response.body.count : 0, isLast: isLast, hasMore: hasMore)
    }

    /// - Parameter bytes: of the body.
    private func written(_ bytes: Int, isLast: Bool, hasMore: Bool = false) {
        guard stream.queuedBytes > 0 else { return answered(isLast: isLast, hasMore: hasMore) }
        state = .writing(isLast: isLast, hasMore: hasMore)
        clock.enter(.writing(stream.queuedBytes), at: now)
        watch()
        hold(bytes > server.settings.limits.smallBodyBytes ? bytes : 0)
    }

    /// Its route is at work, and the client has heard nothing for a while.
    private func stayAwake() {
        quietTimes += 1
        clock.enter(.answering, at: now)
        watch()
        guard case .answering(let head, let client) = state, head.method != .head, let beginning = client.beginning,
            hasBegun || quietTimes >= beginning.afterQuietTimes
        else { return }
        if !hasBegun {
            hasBegun = true
            // Without chunks the end of the connection is that of the answer.
            let isLast = !head.isKeepAlive || head.isOld
            stream.write(
                beginning.response.encodedHead(
                    head.isOld ? .none : .chunks, isLast ? .closes : .stays, date: server.currentDate))
        }
        stream.write(Array((head.isOld ? " " : "1\r\n \r\n").utf8))
    }

    /// The rest of an answer that has begun.
    private func end(_ response: Response, of head: RequestHead, or other: Response?) {
        hasBegun = false
        let body = response.status.kind == .successful ? response.body : other?.body ?? []
        guard !body.isEmpty, heldBytes > 0 || server.mayKeep(body.count) else {
            // Half an answer says that there is none.
            hold(0)
            return close()
        }
        if head.isOld {
            stream.write(body)
        } else {
            stream.write(Array("\(String(body.count, radix: 16))\r\n".utf8))
            stream.write(body)
            stream.write(Array("\r\n0\r\n\r\n".utf8))
        }
        written(body.count, isLast: !head.isKeepAlive || head.isOld || isEnding)
    }

    private func hold(_ bytes: Int) {
        let change = bytes - heldBytes
        heldBytes = bytes
        progress = nil
        server.changeRoom(by: change)
    }

    /// There is no room for others, and this client does not read.
    func closeIfStalled() {
        guard case .writing = state, heldBytes > 0 else { return }
        if progress?.left != stream.queuedBytes { progress = (stream.queuedBytes, now) }
        if let since = progress?.since, now - since >= server.settings.stallPatience { close() }
    }

    private func beginStream(_ response: Response, _ begin: @Sendable (ResponseStream) -> Void) {
        guard !hasClientFinished, !isGivingWay else { return close() }
        let handle = ResponseStream(self)
        hold(0)
        state = .streaming(handle)
        clock.enter(.streaming, at: now)
        let early = input
        input = []
        // Its machine may vanish without a word.
        stream.expectConfirmation(within: server.settings.transferGrace)
        // Only to hear that the client leaves.
        stream.read(true)
        let ending: Response.Ending = response.status == .switchingProtocols ? .switches : .closes
        push(response.encodedHead(.none, ending, date: server.currentDate) + response.body)
        begin(handle)
        if !early.isEmpty { early.withUnsafeBytes { handle.onReceive?($0) } }
        if server.isEnding { finish() }
    }

    var hasQueuedBytes: Bool { stream.queuedBytes > 0 }

    func push(_ bytes: [UInt8]) {
        guard case .streaming = state else { return }
        let wasBehind = hasQueuedBytes
        stream.write(bytes)
        // From the first byte that the client does not take: it has to catch up in the time of an answer.
        guard hasQueuedBytes, !wasBehind else { return }
        clock.enter(.writing(stream.queuedBytes), at: now)
        watch()
    }

    func endStream() {
        guard case .streaming(let handle) = state else { return }
        state = .writing(isLast: true)
        handle.ended()
        guard hasQueuedBytes else { return answered(isLast: true) }
        clock.enter(.writing(stream.queuedBytes), at: now)
        watch()
    }

    private func answered(isLast: Bool, hasMore: Bool = false) {
        hold(0)
        guard !isLast else { return linger(hasMore: hasMore) }
        state = .head
        clock.enter(input.isEmpty ? .idle : .head, at: now)
        stream.read(true)
        guard !input.isEmpty else {
            // An empty slice still holds the bytes of the last request.
            input = []
            return watch()
        }
        // Not from here: a client that sends many requests at once would never let the others have a turn.
        server.scheduler.execute { [self] in read() }
    }

    // MARK: The end

    private func linger(hasMore: Bool = false) {
        guard !hasClientFinished else {
            stream.finish()
            return close()
        }
        state = .lingering(Rest(since: now, heard: now, isOfBody: hasMore && server.beginBodyLinger()))
        input = []
        server.admission.leave(self)
        stream.finish()
        stream.read(true)
        awaitEnd()
    }

    private func awaitEnd() {
        guard case .lingering(let rest) = state else { return }
        let settings = server.settings
        let end =
            rest.isOfBody && !server.isEnding
            ? min(rest.heard + settings.bodyLinger, rest.since + settings.longestLinger) : rest.since + settings.linger
        guard end > now else { return close() }
        timer?.cancel()
        timer = server.scheduler.schedule(after: end - now) { [self] in awaitEnd() }
    }

    private func close() {
        let last = state
        state = .closed
        input = []
        timer?.cancel()
        timer = nil
        switch last {
        case .closed: return
        case .lingering(let rest): if rest.isOfBody { server.endBodyLinger() }
        case .answering(_, let client): client.left()
        case .streaming(let handle): handle.ended()
        case .head, .body, .writing: break
        }
        server.admission.leave(self)
        stream.close()
        // A route that is still at work may have made what it has asked room for.
        if case .answering = last {} else { hold(0) }
        server.closed(self)
    }

    /// The server wants to end: who waits for nothing is let go, who waits for news gets what there is.
    func finish() {
        switch state {
        case .head where input.isEmpty: linger()
        case .answering(_, let client): client.left()
        case .streaming(let handle):
            if let lastWord = handle.onServerEnding {
                handle.onServerEnding = nil
                lastWord()
            }
            endStream()
        case .lingering: awaitEnd()
        case .head, .body, .writing, .closed: break
        }
    }

    // MARK: The time

    /// Sees to it that the timer fires no later than the clock's deadline. It may fire earlier, and is set again then: so
    /// that most requests set none.
    private func watch() {
        switch state {
        case .closed, .lingering: return
        case .head, .body, .answering, .writing, .streaming: break
        }
        guard let deadline = clock.deadline else { return }
        if let timerDue, timerDue <= deadline { return }
        timer?.cancel()
        timerDue = deadline
        timer = server.scheduler.schedule(after: deadline - now) { [self] in
            timer = nil
            timerDue = nil
            check()
        }
    }

    private func check() {
        switch clock.verdict(at: now) {
        case nil: watch()
        case .idle: linger()
        case .slowReader: close()
        case .quiet: stayAwake()
        case .slowHead: end(with: server.describe(.slowHead))
        case .slowBody: end(with: server.describe(.slowBody))
        }
    }
}
