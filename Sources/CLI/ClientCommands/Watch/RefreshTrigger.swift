import ApusPrimitives
import ApusWebClient
import HTTPTypes
import Synchronization

/// Signals when to fetch the cluster's state again: immediately after a cluster event, and once per second.
///
/// Events come from one node's event stream, and from another node when that stream ends. If no node offers a stream,
/// only the periodic refresh remains.
final class RefreshTrigger: Sendable {
    /// The refresh signals. Signals that arrive before the consumer reads are coalesced into one.
    let refreshes: AsyncStream<Void>
    private let continuation: AsyncStream<Void>.Continuation
    private let client: WatchClient

    init(_ client: WatchClient) {
        self.client = client
        (refreshes, continuation) = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))
    }

    /// Triggers an immediate refresh.
    func requestRefresh() { continuation.yield() }

    private static let interval = Duration.seconds(1)
    private static let initialBackoff = Duration.milliseconds(250)
    private static let maxBackoff = Duration.seconds(4)
    /// A stream that is silent for this long is abandoned. A healthy stream sends data at least every 10 seconds.
    private static let idleTimeout = Duration.seconds(15)

    /// Produces refresh signals until the task is cancelled.
    func run() async {
        requestRefresh()
        await withTaskGroup { group in
            group.addTask { await self.refreshPeriodically() }
            group.addTask { await self.listenForEvents() }
        }
        continuation.finish()
    }

    private func refreshPeriodically() async {
        // The sleep returns false when the Swift task is cancelled, which ends the loop.
        while await Task.sleepUntilElapsedOrCancelled(for: Self.interval) { requestRefresh() }
    }

    private func listenForEvents() async {
        var backoff = Self.initialBackoff
        while !Task.isCancelled {
            if let node = await client.responsiveNodeURL() {
                let hasReceivedEvents = await followEventStream(ofNodeURL: node)
                // Stop preferring this node, because its stream may have ended when the node died.
                await client.stopPreferringNode(at: node)
                requestRefresh()
                if hasReceivedEvents { backoff = Self.initialBackoff }
            }
            guard await Task.sleepUntilElapsedOrCancelled(for: backoff) else { return }
            backoff = min(backoff * 2, Self.maxBackoff)
        }
    }

    /// Reads a node's event stream until it ends or stays idle for too long. Returns whether any event arrived.
    private func followEventStream(ofNodeURL node: String) async -> Bool {
        let progress = EventStreamProgress()
        await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.readEventStream(ofNodeURL: node, into: progress) }
            group.addTask {
                // Give up on a stream that stays silent, because a hung node keeps its connections open but sends
                // nothing.
                while await Task.sleepUntilElapsedOrCancelled(for: Self.interval) {
                    if ContinuousClock.now - progress.lastReceivedAt > Self.idleTimeout { return }
                }
            }
            await group.next()
            group.cancelAll()
        }
        return progress.hasReceivedEvents
    }

    private func readEventStream(ofNodeURL node: String, into progress: EventStreamProgress) async {
        var request = OutboundRequest(
            .get, node + "/api/events?topics=cluster", headers: [.accept: "text/event-stream"],
            timeout: .seconds(86_400),
            maxResponseBytes: 0)
        request.connectTimeout = .seconds(2)
        // Dropped: a credentials error, already reported.
        try? Credentials.current.addAuthorization(to: &request.headers, forNodeURL: node)
        request.onBody = { [self] bytes in if progress.consumeAndDetectEvent(bytes) { requestRefresh() } }
        _ = try? await ClusterClient.httpClient.get().send(request)  // Dropped: a stream error; the caller reconnects.
    }
}

/// Tracks when an event stream last delivered data, and whether it has delivered any event.
private final class EventStreamProgress: Sendable {
    private struct State {
        var counter = ServerSentEventCounter()
        var lastReceivedAt = ContinuousClock.now
        var hasReceivedEvents = false
    }
    private let state = Mutex(State())

    /// Consumes received bytes, and returns whether they completed an event.
    func consumeAndDetectEvent(_ bytes: [UInt8]) -> Bool {
        state.withLock { state in
            state.lastReceivedAt = .now
            guard state.counter.countEvents(completedBy: bytes) > 0 else { return false }
            state.hasReceivedEvents = true
            return true
        }
    }

    var lastReceivedAt: ContinuousClock.Instant { state.withLock { $0.lastReceivedAt } }
    var hasReceivedEvents: Bool { state.withLock { $0.hasReceivedEvents } }
}
