import ApusEventLoop
import ApusPrimitives
import ApusWebServer

/// One who listens. What a slow one cannot take is left out, and told.
///
/// `@unchecked`: only on the loop.
final class EventClient: @unchecked Sendable {
    private let stream: ResponseStream
    private let request: EventRequest
    private let scheduler: any Scheduler
    private var backlog = EventBacklog()
    /// When something was written last.
    private var writtenAt: Instant
    /// Its token has ended. It gets nothing more, and the next look ends its stream.
    private var isDismissed = false
    /// Tells it what it has missed.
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

    /// Proxies cut what is silent for a minute, or less; and a client that has vanished is noticed by what it does not confirm.
    func sendKeepAliveIfIdle(for idleTime: Duration) {
        guard !isDismissed, request.isAllowed() else { return closeStream() }
        guard scheduler.now - writtenAt >= idleTime, !stream.isBehind else { return }
        write(request.transport.keepAliveBytes)
    }

    func closeStream() { stream.end() }
}
