import ApusPrimitives
import ApusWebClient
import HTTPTypes
import Synchronization

/// Says when it is time to look at a cluster again: at once when something has happened, and once a second.
///
/// That something has happened comes from the event stream of one node, and when that ends, of another. Where no node has
/// one, a second is all it takes.
final class RefreshTrigger: Sendable {
    /// As soon as they are read, one is enough for all that came meanwhile.
    let refreshes: AsyncStream<Void>
    private let continuation: AsyncStream<Void>.Continuation
    private let client: WatchClient

    init(_ client: WatchClient) {
        self.client = client
        (refreshes, continuation) = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))
    }

    /// It is time now, whatever the reason.
    func requestRefresh() { continuation.yield() }

    private static let interval = Duration.seconds(1)
    private static let initialBackoff = Duration.milliseconds(250)
    private static let maxBackoff = Duration.seconds(4)
    /// A stream says something at least every 10 s.
    private static let idleTimeout = Duration.seconds(15)

    /// Until it is cancelled.
    func run() async {
        requestRefresh()
        await withTaskGroup { group in
            group.addTask { await self.refreshPeriodically() }
            group.addTask { await self.listenForEvents() }
        }
        continuation.finish()
    }

    private func refreshPeriodically() async {
        // It throws when it is cancelled.
        while await Task.pause(for: Self.interval) { requestRefresh() }
    }

    private func listenForEvents() async {
        var backoff = Self.initialBackoff
        while !Task.isCancelled {
            if let node = await client.currentNode() {
                let hasReceivedEvents = await followEventStream(node)
                // The end of a stream may be that of its node.
                await client.invalidateNode(node)
                requestRefresh()
                if hasReceivedEvents { backoff = Self.initialBackoff }
            }
            guard await Task.pause(for: backoff) else { return }
            backoff = min(backoff * 2, Self.maxBackoff)
        }
    }

    /// - Returns: whether there were events.
    private func followEventStream(_ node: String) async -> Bool {
        let progress = EventStreamProgress()
        await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.readEventStream(node, into: progress) }
            group.addTask {
                // A node that hangs keeps its connections, and says nothing.
                while await Task.pause(for: Self.interval) {
                    if ContinuousClock.now - progress.lastReceivedAt > Self.idleTimeout { return }
                }
            }
            await group.next()
            group.cancelAll()
        }
        return progress.hasReceivedEvents
    }

    private func readEventStream(_ node: String, into progress: EventStreamProgress) async {
        var request = OutboundRequest(
            .get, node + "/api/events?topics=cluster", headers: [.accept: "text/event-stream"],
            timeout: .seconds(86_400),
            maxResponseBytes: 0)
        request.connectTimeout = .seconds(2)
        try? Credentials.current.addAuthorization(&request.headers, for: node)  // Dropped: the verb has told of it.
        request.onBody = { [self] bytes in if progress.recordBytes(bytes) { requestRefresh() } }
        _ = try? await ClusterClient.httpClient.get().send(request)  // Dropped: there are other nodes, and another try.
    }
}

/// How far a stream is read.
private final class EventStreamProgress: Sendable {
    private struct State {
        var counter = ServerSentEventCounter()
        var lastReceivedAt = ContinuousClock.now
        var hasReceivedEvents = false
    }
    private let state = Mutex(State())

    /// - Returns: whether an event has ended.
    func recordBytes(_ bytes: [UInt8]) -> Bool {
        state.withLock { state in
            state.lastReceivedAt = .now
            guard state.counter.countEvents(bytes) > 0 else { return false }
            state.hasReceivedEvents = true
            return true
        }
    }

    var lastReceivedAt: ContinuousClock.Instant { state.withLock { $0.lastReceivedAt } }
    var hasReceivedEvents: Bool { state.withLock { $0.hasReceivedEvents } }
}
