import ApusEventLoop
import ApusPrimitives
import ApusWebServer

/// One client of the event stream. If the client is too slow, events are dropped and a `lagging` event reports their
/// number.
final class EventClient {
    private let stream: ResponseStream
    private let request: EventRequest
    private let scheduler: any Scheduler
    private var backlog = EventBacklog()
    /// The time of the last write to the stream.
    private var writtenAt: Instant
    /// Whether the client has lost its authorization. If true, the client gets no more events, and the next keep-alive
    /// check closes its stream.
    private var isDismissed = false
    /// Creates the `lagging` event from the counts of dropped events.
    private let makeLaggingEvent: ([StreamEvent.Kind: Int]) -> StreamEvent

    init(
        _ stream: ResponseStream, _ request: EventRequest, on scheduler: any Scheduler,
        makeLaggingEvent: @escaping ([StreamEvent.Kind: Int]) -> StreamEvent
    ) {
        self.stream = stream
        self.request = request
        self.scheduler = scheduler
        writtenAt = scheduler.now
        self.makeLaggingEvent = makeLaggingEvent
    }

    private func isSubscribed(to kind: StreamEvent.Kind) -> Bool {
        switch kind {
        case .sample: request.wantsSamples
        case .cluster, .member, .view, .failover, .recovery, .warning: request.wantsChanges
        case .hello, .task, .lagging, .bye: true
        }
    }

    func send(_ event: StreamEvent) {
        guard isSubscribed(to: event.kind) else { return }
        if stream.isBehind || !backlog.isEmpty { backlog.add(event) } else { write(event) }
    }

    private func write(_ event: StreamEvent) { write(event.encoded(for: request.transport)) }

    private func write(_ bytes: [UInt8]) {
        isDismissed = isDismissed || !request.isAllowed()
        guard !isDismissed else { return }
        writtenAt = scheduler.now
        stream.write(bytes)
    }

    func flushBacklog() {
        let (events, skipped) = backlog.takeAll()
        if !skipped.isEmpty { write(makeLaggingEvent(skipped)) }
        for event in events { write(event) }
    }

    /// Sends a keep-alive if the stream has been idle for `idleTime`, or closes the stream if the client is no longer
    /// authorized.
    ///
    /// Proxies close connections that are idle for a minute or less, and a vanished client is only detected when a
    /// write goes unacknowledged.
    func sendKeepAliveIfIdle(for idleTime: Duration) {
        guard !isDismissed, request.isAllowed() else { return stream.end() }
        guard scheduler.now - writtenAt >= idleTime, !stream.isBehind else { return }
        write(request.transport.keepAliveBytes)
    }
}
