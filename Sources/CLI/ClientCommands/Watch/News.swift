import ApusPrimitives
import ApusWebClient
import HTTPTypes
import Synchronization

/// Says when it is time to look at a cluster again: at once when something has happened, and once a second.
///
/// That something has happened comes from the event stream of one node, and when that ends, of another. Where no node has
/// one, a second is all it takes.
final class News: Sendable {
    /// As soon as they are read, one is enough for all that came meanwhile.
    let moments: AsyncStream<Void>
    private let continuation: AsyncStream<Void>.Continuation
    private let client: WatchClient

    init(_ client: WatchClient) {
        self.client = client
        (moments, continuation) = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))
    }

    /// It is time now, whatever the reason.
    func hurry() { continuation.yield() }

    private static let interval = Duration.seconds(1)
    private static let firstRest = Duration.milliseconds(250)
    private static let longestRest = Duration.seconds(4)
    /// A stream says something at least every 10 s.
    private static let silence = Duration.seconds(15)

    /// Until it is cancelled.
    func run() async {
        hurry()
        await withTaskGroup { group in
            group.addTask { await self.tick() }
            group.addTask { await self.listen() }
        }
        continuation.finish()
    }

    private func tick() async {
        // It throws when it is cancelled.
        while await Task.pause(for: Self.interval) { hurry() }
    }

    private func listen() async {
        var rest = Self.firstRest
        while !Task.isCancelled {
            if let node = await client.current() {
                let hasSpoken = await follow(node)
                // The end of a stream may be that of its node.
                await client.leave(node)
                hurry()
                if hasSpoken { rest = Self.firstRest }
            }
            guard await Task.pause(for: rest) else { return }
            rest = min(rest * 2, Self.longestRest)
        }
    }

    /// - Returns: whether there were events.
    private func follow(_ node: String) async -> Bool {
        let reading = Reading()
        await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.read(node, into: reading) }
            group.addTask {
                // A node that hangs keeps its connections, and says nothing.
                while await Task.pause(for: Self.interval) {
                    if ContinuousClock.now - reading.heardAt > Self.silence { return }
                }
            }
            await group.next()
            group.cancelAll()
        }
        return reading.hasSpoken
    }

    private func read(_ node: String, into reading: Reading) async {
        var question = Question(
            .get, node + "/api/events?topics=cluster", headers: [.accept: "text/event-stream"], limit: .seconds(86_400),
            answerBytes: 0)
        question.connectLimit = .seconds(2)
        try? Credentials.current.sign(&question.headers, for: node)  // Dropped: the verb has told of it.
        question.onBody = { [self] bytes in if reading.take(bytes) { hurry() } }
        _ = try? await ClusterClient.http.get().ask(question)  // Dropped: there are other nodes, and another try.
    }
}

/// How far a stream is read.
private final class Reading: Sendable {
    private struct State {
        var blocks = EventBlocks()
        var heardAt = ContinuousClock.now
        var hasSpoken = false
    }
    private let state = Mutex(State())

    /// - Returns: whether an event has ended.
    func take(_ bytes: [UInt8]) -> Bool {
        state.withLock { state in
            state.heardAt = .now
            guard state.blocks.take(bytes) > 0 else { return false }
            state.hasSpoken = true
            return true
        }
    }

    var heardAt: ContinuousClock.Instant { state.withLock { $0.heardAt } }
    var hasSpoken: Bool { state.withLock { $0.hasSpoken } }
}
