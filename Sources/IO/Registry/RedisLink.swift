import ApusCHiredis
import ApusEventLoop
import ApusPrimitives
import ApusSecurity
import Glibc

/// One connection to Redis, over any `ByteStream`.
///
/// connecting -> open -> closed; connecting -> closed. A closed link stays closed.
///
/// Of hiredis it uses only the reader. Its asynchronous interface ends the process when Redis sends a reply that nobody has asked
/// for. It also has no timeouts and no TLS, and reads a reply of any size.
/// The calls are queued here, in the order of the commands, as Redis answers in that order.
///
/// Commands of one turn are written together at its end. All functions only on the loop. Completions and `onClose`
/// never run within a call of this type.
///
/// `@unchecked`: only touched on the loop.
final class RedisLink: ByteStreamDelegate, @unchecked Sendable {
    typealias ReplyHandler = @Sendable (Result<RedisValue, RegistryError>) -> Void

    /// Long enough for the loop to read what has come.
    private static let recheckDelay = Duration.milliseconds(10)

    private struct Call {
        let deadline: Instant
        let bytes: Int
        let completion: ReplyHandler
    }

    private enum State {
        case connecting(since: Instant)
        case open
        case closed
    }

    let address: Address
    /// Bytes of the commands that wait for their answers.
    private(set) var waitingBytes = 0
    var waitingCalls: Int { calls.count - completedCount }

    private let loop: EventLoop
    private let timeout: Duration
    private let isSecure: Bool
    private let onOpen: @Sendable () -> Void
    private let onClose: @Sendable (RegistryError) -> Void
    private var state: State
    private var stream: (any ByteStream)?
    private let reader = redisReaderCreate()
    /// Commands that the end of this turn writes.
    private var outgoing: [UInt8] = []
    /// In the order of the commands; the first `answered` are gone.
    private var calls: [Call?] = []
    private var completedCount = 0
    private var hasReceivedReply = false
    /// The error that is all that has come: a Redis that does not want a client says why, and hangs up.
    private var soleErrorReply: String?

    /// Begins to connect. `onOpen` runs once it is done; `onClose` once, when the link is closed, after the last
    /// answer.
    init(
        on loop: EventLoop, to address: Address, by network: any StreamNetwork, timeout: Duration,
        onOpen: @escaping @Sendable () -> Void,
        onClose: @escaping @Sendable (RegistryError) -> Void
    ) {
        self.loop = loop
        self.address = address
        self.timeout = timeout
        isSecure = network is SecureNetwork
        self.onOpen = onOpen
        self.onClose = onClose
        state = .connecting(since: loop.now)
        guard let reader else {
            close(.unavailable("cannot connect to Redis at \(address): out of memory"))
            return
        }
        ReplyBounds.install(in: reader)
        stream = network.connect(to: address, delegate: self)
    }

    deinit { if let reader { redisReaderFree(reader) } }

    /// Sends a command. The link has to be open.
    func send(_ command: [RedisPart], _ completion: @escaping ReplyHandler) {
        guard case .open = state else {
            return loop.execute { completion(.failure(.unavailable("not connected to Redis"))) }
        }
        let bytes = RedisCommand.encode(command)
        calls.append(Call(deadline: loop.now + timeout, bytes: bytes.count, completion: completion))
        waitingBytes += bytes.count
        guard outgoing.isEmpty else { return outgoing += bytes }
        outgoing = bytes
        loop.execute(in: .send) { [self] in stream?.write(exchange(&outgoing, with: [])) }
    }

    /// Gives the connection up if it has been silent for too long.
    func checkTimeout() {
        guard overdueAction != nil else { return }
        // If it was this process that stood still, then the answers are here.
        _ = loop.schedule(after: Self.recheckDelay) { [self] in
            if let overdueAction { close(.timedOut("Redis at \(address) did not \(overdueAction) within \(timeout)")) }
        }
    }

    /// Closes the link. Calls that wait fail: those whose time is up with `reason`, the others as disconnected, unless
    /// the reason concerns all.
    func close(_ reason: RegistryError) {
        if case .closed = state { return }
        state = .closed
        stream?.close()
        stream = nil
        outgoing = []
        let now = loop.now
        let pending = calls[completedCount...]
        calls = []
        completedCount = 0
        waitingBytes = 0
        loop.execute { [onClose, address] in
            for case let call? in pending {
                let error: RegistryError =
                    switch reason {
                    case .timedOut where call.deadline > now:
                        .disconnected("closed the connection to Redis at \(address): \(reason)")
                    default: reason
                    }
                call.completion(.failure(error))
            }
            onClose(reason)
        }
    }

    /// What Redis should have done by now.
    private var overdueAction: String? {
        switch state {
        case .closed: return nil
        case .connecting(let since):
            guard loop.now - since >= timeout else { return nil }
            return isSecure ? "accept a TLS connection" : "accept a connection"
        case .open:
            guard completedCount < calls.count, let oldest = calls[completedCount], oldest.deadline <= loop.now else {
                return nil
            }
            return "respond"
        }
    }

    private func handleConnectionLoss(_ reason: String) {
        if let soleErrorReply {
            return close(.refused("Redis at \(address) rejected the connection: \(soleErrorReply)"))
        }
        close(.disconnected("lost the connection to Redis at \(address): \(reason)"))
    }

    // MARK: - ByteStreamDelegate

    func didConnect() {
        guard case .connecting = state else { return }
        state = .open
        stream?.setReading(true)
        onOpen()
    }

    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        guard let reader else { return }
        // A reader that has no memory says so when it is asked for a reply.
        redisReaderFeed(reader, bytes.baseAddress?.assumingMemoryBound(to: CChar.self), bytes.count)
        dispatchReplies()
        guard reader.pointee.len - reader.pointee.pos > Limits.registryReplyBytes else { return }
        close(.malformed("Redis at \(address) sent a reply larger than \(Limits.registryReplyBytes) bytes"))
    }

    func remoteDidFinish() { handleConnectionLoss("closed by the server") }

    func didDrain() {}

    func didFail(_ error: SystemError) {
        guard error.code != ESHUTDOWN else { return close(.stopped) }
        guard case .connecting = state else { return handleConnectionLoss(error.description) }
        close(.unavailable("cannot reach Redis: \(error)"))
    }

    /// Answers the calls whose replies are whole.
    private func dispatchReplies() {
        while case .open = state {
            var pointer: UnsafeMutableRawPointer?
            guard redisReaderGetReply(reader, &pointer) == REDIS_OK else {
                return close(.malformed("Redis at \(address) sent an invalid reply: \(readerProblem)"))
            }
            guard let pointer else { return }
            let value = RedisValue(pointer.assumingMemoryBound(to: redisReply.self).pointee)
            freeReplyObject(pointer)
            guard let value, let call = takeNextCall() else {
                return close(.malformed("Redis at \(address) sent a reply without a pending command"))
            }
            soleErrorReply = if case .error(let text) = value, !hasReceivedReply { text } else { nil }
            hasReceivedReply = true
            call.completion(.success(value))
            // What comes after it is only that Redis hangs up.
            if case .error(let text) = value, text.contains("max number of clients") {
                return close(.refused("Redis at \(address) has reached its client limit: \(text)"))
            }
            // It has become a replica: the next address may have what takes its place.
            if case .error(let text) = value, text.contains("READONLY") {
                return close(.refused("Redis at \(address) is a read-only replica: \(text)"))
            }
        }
    }

    private func takeNextCall() -> Call? {
        guard completedCount < calls.count, let call = calls[completedCount] else { return nil }
        calls[completedCount] = nil
        completedCount += 1
        waitingBytes -= call.bytes
        if completedCount == calls.count {
            calls.removeAll(keepingCapacity: true)
            completedCount = 0
        } else if completedCount >= 1024, completedCount * 2 >= calls.count {
            calls.removeSubrange(..<completedCount)
            completedCount = 0
        }
        return call
    }

    private var readerProblem: String {
        guard let reader else { return "out of memory" }
        return withUnsafeBytes(of: reader.pointee.errstr) { bytes in
            String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
        }
    }
}

/// Makes hiredis reject an array that is too long or too deeply nested before it allocates memory for it.
private enum ReplyBounds {
    static func install(in reader: UnsafeMutablePointer<redisReader>) {
        guard let functions else { return }
        reader.pointee.fn = functions
    }

    /// The nesting level of the value that is being parsed: 1 for the reply itself.
    private static func depth(of task: UnsafePointer<redisReadTask>?) -> Int {
        task.map { 1 + depth(of: $0.pointee.parent) } ?? 0
    }

    /// hiredis's own functions, which only a reader tells.
    private static let standard: redisReplyObjectFunctions? = {
        guard let reader = redisReaderCreate() else { return nil }
        defer { redisReaderFree(reader) }
        return reader.pointee.fn.pointee
    }()

    /// Never changed nor freed once made, so that readers may share it.
    private nonisolated(unsafe) static let functions: UnsafeMutablePointer<redisReplyObjectFunctions>? = {
        guard var bounded = standard else { return nil }
        bounded.createArray = { task, count in
            // `count` is an `int` in hiredis 0.14 and a `size_t` in 1.x, where a huge value is negative in Swift.
            guard (0...Limits.registryReplyElements).contains(Int(count)) else { return nil }
            guard ReplyBounds.depth(of: task) <= Limits.registryReplyDepth else { return nil }
            return ReplyBounds.standard?.createArray(task, count)
        }
        let pointer = UnsafeMutablePointer<redisReplyObjectFunctions>.allocate(capacity: 1)
        pointer.initialize(to: bounded)
        return pointer
    }()
}
