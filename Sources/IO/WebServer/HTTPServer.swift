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
    let describe: @Sendable (RequestFault) -> Response
    private let network: any StreamNetwork
    private let isQuick: @Sendable (Request) -> Bool
    private let handler: Handler
    private var listener: (any StreamListener)?
    /// Also those that linger.
    private var connections: [ObjectIdentifier: ServerConnection] = [:]  // Bound: `Settings.connections`.
    let admission: Admission
    private var room: AnswerRoom
    private var roomTimer: (any ScheduledAction)?
    /// Connections that wait for the rest of a request that has its answer.
    private var bodyLingerers = 0
    private var date = (second: UInt64.max, text: "")
    private(set) var isEnding = false
    private var onEnd: (@Sendable () -> Void)?

    /// - Parameters:
    ///   - isQuick: whether the handler computes so little that it may run on the loop; others run on Swift's pool.
    ///   - describe: the answer to what no handler gets to see.
    public init(
        on network: any StreamNetwork, scheduler: any Scheduler, settings: ServerSettings,
        isQuick: @escaping @Sendable (Request) -> Bool, describe: @escaping @Sendable (RequestFault) -> Response,
        handler: @escaping Handler
    ) {
        self.network = network
        self.scheduler = scheduler
        self.settings = settings
        admission = Admission(settings)
        room = AnswerRoom(limit: settings.limits.answersBytes)
        self.isQuick = isQuick
        self.describe = describe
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
                isEnding = true
                for connection in connections.values { connection.finish() }
                shareRoom()
                guard !connections.isEmpty else { return continuation.resume() }
                let before = onEnd
                onEnd = {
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
        if admission.admit(connection, at: scheduler.now) { connection.start() } else { connection.refuse() }
    }

    /// Whether one more may wait for the rest of its request. It says so when it does not any more.
    func beginBodyLinger() -> Bool {
        guard bodyLingerers < settings.bodyLingerers else { return false }
        bodyLingerers += 1
        return true
    }

    func endBodyLinger() { bodyLingerers -= 1 }

    func closed(_ connection: ServerConnection) {
        connections[ObjectIdentifier(connection)] = nil
        guard connections.isEmpty, let onEnd else { return }
        self.onEnd = nil
        onEnd()
    }

    /// The time, as each answer tells it: caches count its age from there.
    var currentDate: String {
        let second = scheduler.microsecondsSince1970 / 1_000_000
        if date.second != second { date = (second, Timestamp(milliseconds: Int64(second) * 1000).httpDate) }
        return date.text
    }

    // MARK: Room for answers

    func askForRoom(_ bytes: Int, for connection: ServerConnection, _ grant: @escaping AnswerRoom.Grant) {
        guard bytes > settings.limits.smallBodyBytes else { return grant(true) }
        room.ask(for: bytes, until: scheduler.now + settings.roomPatience) { [self] hasRoom in
            guard hasRoom else { return grant(false) }
            // Who has left while he waited needs none.
            guard !connection.isClosed else {
                room.take(-bytes)
                return grant(false)
            }
            connection.heldBytes += bytes
            grant(true)
        }
        shareRoom()
    }

    /// Whether an answer may be kept that nobody has asked room for.
    func mayKeep(_ bytes: Int) -> Bool {
        bytes <= settings.limits.smallBodyBytes || room.taken + bytes <= settings.limits.mostAnswersBytes
    }

    /// A connection has another part of the room than before.
    func changeRoom(by bytes: Int) {
        guard bytes != 0 else { return }
        room.take(bytes)
        shareRoom()
    }

    private func shareRoom() {
        // A server that ends keeps nobody waiting.
        for (grant, hasRoom) in room.decide(at: isEnding ? .distantFuture : scheduler.now) { grant(hasRoom) }
        guard room.isShort, roomTimer == nil else { return }
        roomTimer = scheduler.schedule(after: .seconds(1)) { [self] in
            roomTimer = nil
            for connection in connections.values { connection.closeIfStalled() }
            shareRoom()
        }
    }

    func answer(_ request: Request, on connection: ServerConnection) {
        // From the loop to the pool and back costs more than most answers.
        Task.detached(executorPreference: isQuick(request) ? scheduler.taskExecutor : nil) { [scheduler, handler] in
            let response = await handler(request)
            scheduler.execute { connection.respond(response) }
        }
    }
}
