import ApusCHiredis
import ApusEventLoop
import ApusPrimitives
import ApusSecurity
import Glibc

/// One connection to Redis, over any `ByteStream`.
///
/// A link goes from `connecting` to `open` to `closed`, or directly to `closed`. A closed link never reopens.
///
/// Only the reply parser of hiredis is used. Its asynchronous API aborts the process on an unsolicited reply, has no
/// timeouts or TLS, and reads replies of any size. Pending calls are queued here in command order, because Redis
/// replies in that order.
///
/// The commands of one turn are written together at its end. Completions and `onClose` never run inside the caller's
/// own call.
final class RedisLink: ByteStreamDelegate {
    typealias ReplyHandler = (Result<RedisValue, RegistryError>) -> Void

    /// How long to wait before checking a suspected timeout again. The delay lets the event loop read replies that have
    /// already arrived.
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
    /// The total size in bytes of the commands that have no reply yet.
    private(set) var waitingBytes = 0
    var waitingCalls: Int { calls.count - completedCount }

    private let loop: EventLoop
    private let timeout: Duration
    private let isSecure: Bool
    private let onOpen: () -> Void
    private let onClose: (RegistryError) -> Void
    private var state: State
    private var stream: (any ByteStream)?
    private let reader = redisReaderCreate()
    /// The encoded commands to write at the end of this event loop turn.
    private var outgoing: [UInt8] = []
    /// The calls in the order in which their commands were sent. The first `completedCount` elements are nil, because
    /// those calls have completed.
    private var calls: [Call?] = []
    private var completedCount = 0
    private var hasReceivedReply = false
    /// The error text if the only reply so far is an error, otherwise nil. The text explains a subsequent disconnect,
    /// because Redis rejects a client by sending an error and closing the connection.
    private var soleErrorReply: String?

    /// Starts connecting. `onOpen` runs once the connection is established. `onClose` runs once when the link closes,
    /// after the last completion.
    init(
        on loop: EventLoop, to address: Address, by network: any StreamNetwork, timeout: Duration,
        onOpen: @escaping () -> Void,
        onClose: @escaping (RegistryError) -> Void
    ) {
        self.loop = loop
        self.address = address
        self.timeout = timeout
        isSecure = network is SecureNetwork
        self.onOpen = onOpen
        self.onClose = onClose
        state = .connecting(since: loop.now)
        guard let reader else {
            close(reason: .unavailable("cannot connect to Redis at \(address): out of memory"))
            return
        }
        ReplyBounds.installArrayLimits(in: reader)
        stream = network.connect(to: address, delegate: self)
    }

    deinit { if let reader { redisReaderFree(reader) } }

    /// Sends a command. The link must be open.
    func send(_ command: [RedisPart], _ completion: @escaping ReplyHandler) {
        guard case .open = state else {
            return loop.executeLater { completion(.failure(.unavailable("not connected to Redis"))) }
        }
        let start = outgoing.count
        RedisCommand.append(command, to: &outgoing)
        calls.append(Call(deadline: loop.now + timeout, bytes: outgoing.count - start, completion: completion))
        waitingBytes += outgoing.count - start
        guard start == 0 else { return }
        loop.execute(in: .send) { [self] in stream?.write(exchange(&outgoing, with: [])) }
    }

    /// Closes the link if the connection attempt or the oldest pending call has timed out.
    func closeIfTimedOut() {
        guard overdueAction != nil else { return }
        // Check again after a delay. If this process was paused, the replies may be waiting in the socket.
        _ = loop.schedule(after: Self.recheckDelay) { [self] in
            if let overdueAction {
                close(reason: .timedOut("Redis at \(address) did not \(overdueAction) within \(timeout)"))
            }
        }
    }

    /// Closes the link and fails all pending calls with `reason`. If `reason` is a timeout, calls whose own deadline
    /// has not passed fail with `disconnected` instead.
    func close(reason: RegistryError) {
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
        loop.executeLater { [onClose, address] in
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

    /// The action that Redis failed to perform in time, for the error message. Nil if nothing is overdue.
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

    private func closeAfterConnectionLoss(reason: String) {
        if let soleErrorReply {
            return close(reason: .refused("Redis at \(address) rejected the connection: \(soleErrorReply)"))
        }
        close(reason: .disconnected("lost the connection to Redis at \(address): \(reason)"))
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
        // If the reader runs out of memory, it reports that when the next reply is requested.
        redisReaderFeed(reader, bytes.baseAddress?.assumingMemoryBound(to: CChar.self), bytes.count)
        dispatchReplies()
        guard reader.pointee.len - reader.pointee.pos > Limits.registryReplyBytes else { return }
        close(reason: .malformed("Redis at \(address) sent a reply larger than \(Limits.registryReplyBytes) bytes"))
    }

    func remoteDidFinish() { closeAfterConnectionLoss(reason: "closed by the server") }

    func didDrain() {}

    func didFail(_ error: SystemError) {
        guard error.code != ESHUTDOWN else { return close(reason: .stopped) }
        guard case .connecting = state else { return closeAfterConnectionLoss(reason: error.description) }
        close(reason: .unavailable("cannot reach Redis: \(error)"))
    }

    /// Completes the calls whose replies have fully arrived.
    private func dispatchReplies() {
        while case .open = state {
            var pointer: UnsafeMutableRawPointer?
            guard redisReaderGetReply(reader, &pointer) == REDIS_OK else {
                return close(reason: .malformed("Redis at \(address) sent an invalid reply: \(readerProblem)"))
            }
            guard let pointer else { return }
            let value = RedisValue(pointer.assumingMemoryBound(to: redisReply.self).pointee)
            freeReplyObject(pointer)
            guard let value, let call = takeOldestPendingCall() else {
                return close(reason: .malformed("Redis at \(address) sent a reply without a pending command"))
            }
            soleErrorReply = if case .error(let text) = value, !hasReceivedReply { text } else { nil }
            hasReceivedReply = true
            call.completion(.success(value))
            // Close the link, because Redis closes the connection after it reports that its client limit is reached.
            if case .error(let text) = value, text.contains("max number of clients") {
                return close(reason: .refused("Redis at \(address) has reached its client limit: \(text)"))
            }
            // The server has become a read-only replica. Close the link, because the next connection attempt may reach
            // the new primary.
            if case .error(let text) = value, text.contains("READONLY") {
                return close(reason: .refused("Redis at \(address) is a read-only replica: \(text)"))
            }
        }
    }

    private func takeOldestPendingCall() -> Call? {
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
    static func installArrayLimits(in reader: UnsafeMutablePointer<redisReader>) {
        guard let functions else { return }
        reader.pointee.fn = functions
    }

    /// Returns the nesting level of the value that is being parsed, which is 1 for the reply itself.
    private static func nestingDepth(of task: UnsafePointer<redisReadTask>?) -> Int {
        task.map { 1 + nestingDepth(of: $0.pointee.parent) } ?? 0
    }

    /// The default hiredis functions for creating and freeing reply objects. hiredis exposes them only through a
    /// reader, so a temporary reader is created to copy them.
    private static let standard: redisReplyObjectFunctions? = {
        guard let reader = redisReaderCreate() else { return nil }
        defer { redisReaderFree(reader) }
        return reader.pointee.fn.pointee
    }()

    /// The hiredis reply constructors with array limits added.
    ///
    /// `nonisolated(unsafe)`: the table is never modified or freed, so all readers can share it.
    private nonisolated(unsafe) static let functions: UnsafeMutablePointer<redisReplyObjectFunctions>? = {
        guard var bounded = standard else { return nil }
        bounded.createArray = { task, count in
            // Check the lower bound too. `count` is an `int` in hiredis 0.14 and a `size_t` in 1.x, and Swift sees a
            // huge `size_t` as a negative number.
            guard (0...Limits.registryReplyElements).contains(Int(count)) else { return nil }
            guard ReplyBounds.nestingDepth(of: task) <= Limits.registryReplyDepth else { return nil }
            return ReplyBounds.standard?.createArray(task, count)
        }
        let pointer = UnsafeMutablePointer<redisReplyObjectFunctions>.allocate(capacity: 1)
        pointer.initialize(to: bounded)
        return pointer
    }()
}
