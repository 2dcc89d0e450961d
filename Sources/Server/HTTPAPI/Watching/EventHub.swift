import ApusAPIModel
import ApusAPIReports
import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer
import DequeModule

/// Looks at the cluster while somebody listens, however many do, and tells all of them.
///
/// `@unchecked`: only on the loop.
final class EventHub: @unchecked Sendable {
    private let service: any ClusterService
    private let isReadOnly: Bool
    /// Of the addresses of members.
    private let scheme: String
    private let quietTime: Duration
    private let scheduler: any Scheduler
    private var clients: [ObjectIdentifier: EventClient] = [:]  // Bound: connections.
    private var pulse: ClusterPulse?
    private var pulseAt = Instant.zero
    private var isAsking = false
    private var timer: (any ScheduledAction)?
    /// When the last one left.
    private var idleSince = Instant.zero
    private var isReportDue = true
    private var isReporting = false
    private var reportedAt = Instant.zero
    private var warnings: [String] = []
    private var number: UInt64 = 0
    /// What happened lately, for those who come back; no samples.
    private var past: Deque<(at: Instant, event: StreamEvent)> = []
    private var pastBytes = 0
    /// The last one that is not remembered any more.
    private var forgotten: UInt64 = 0
    /// The newest of each kind of state, for those who come.
    private var states: [StreamEvent.Kind: StreamEvent] = [:]  // Bound: kinds.
    private lazy var follower = TaskFollower(service, on: scheduler) { [weak self] id, document in
        self?.event(.task, of: id) { object in
            object.put(.taskID, id)
            object.put(.task, document)
        }
    }
    /// Who waits for the first look.
    private var newcomers: [(ResponseStream, EventRequest)] = []

    /// - Parameter quietTime: after so long without an event each client gets a sign that somebody is there.
    init(
        _ service: any ClusterService, isReadOnly: Bool = false, isSecure: Bool = false,
        quietTime: Duration = ServerSettings().quietTime,
        on scheduler: any Scheduler
    ) {
        self.quietTime = quietTime
        self.service = service
        self.isReadOnly = isReadOnly
        scheme = isSecure ? "https" : "http"
        self.scheduler = scheduler
    }

    /// From any thread.
    func isFull() async -> Bool {
        await withCheckedContinuation { continuation in
            scheduler.execute { [self] in
                continuation.resume(returning: clients.count + newcomers.count >= Limits.eventClients)
            }
        }
    }

    // MARK: Clients

    func listen(_ stream: ResponseStream, _ request: EventRequest) {
        let isFresh = pulse != nil && scheduler.now - pulseAt < Limits.pulseInterval * 4
        newcomers.append((stream, request))
        stream.onEnd = { [self] in
            newcomers.removeAll { $0.0 === stream }
            if let client = clients.removeValue(forKey: ObjectIdentifier(stream)) { follower.leave(client) }
            if clients.isEmpty { idleSince = scheduler.now }
        }
        if isFresh { welcome() } else { look() }
    }

    private func welcome() {
        guard let pulse else { return }
        for (stream, request) in newcomers {
            let client = EventClient(
                stream, request, on: scheduler,
                lagging: { [self] skipped in
                    // What it has missed of the rest stands in the next report.
                    isReportDue = true
                    return event(.lagging) { object in
                        object.put(.skipped) { json in
                            json.object(
                                skipped.map { (key: $0.key.rawValue, value: $0.value) }.sorted { $0.key < $1.key })
                        }
                    }
                })
            stream.onCaughtUp = { client.caughtUp() }
            stream.onServerEnding = { [self] in client.send(farewell) }
            let last = request.after.flatMap { EventID($0, of: pulse.answeredBy) }
            let missed = last.flatMap { self.missed(since: $0.number) }
            client.send(
                event(.hello) {
                    $0.hello(pulse, interval: interval, isResumed: missed != nil, scheme: scheme)
                    $0.put(.readOnly, isReadOnly)
                })
            if let missed { for event in missed { client.send(event) } }
            if missed == nil, isReportFresh, let report = states[.cluster] { client.send(report) }
            if let sample = states[.sample] { client.send(sample) }
            clients[ObjectIdentifier(stream)] = client
            follower.follow(request.tasks, for: client)
        }
        newcomers = []
        if !isReportFresh { isReportDue = true }
        setTimer()
    }

    private var isReportFresh: Bool {
        scheduler.now - reportedAt <= Limits.fullReportInterval && states[.cluster] != nil
    }

    /// Nil: more has happened than is remembered.
    private func missed(since number: UInt64) -> [StreamEvent]? {
        guard (forgotten...self.number).contains(number) else { return nil }
        return past.lazy.map(\.event).filter { $0.number > number }
    }

    private var farewell: StreamEvent {
        event(.bye) { object in
            object.put(.reason, "the node is shutting down")
            let others = (pulse?.members ?? []).filter { $0.state == .alive && $0.name != self.service.nodeName }
            object.put(.tryOthers, others.map { "\(self.scheme)://\($0.http)" })
        }
    }

    // MARK: Looking

    private var interval: Duration {
        max(Limits.pulseInterval, Limits.pulseIntervalPerMember * (pulse?.members.count ?? 0))
    }

    private func setTimer() {
        guard timer == nil else { return }
        timer = scheduler.schedule(after: interval) { [self] in
            timer = nil
            // Somebody who reloads a page is back at once.
            guard !clients.isEmpty || scheduler.now - idleSince < Limits.eventIdle else { return }
            for client in clients.values { client.stayAwake(after: quietTime) }
            look()
            setTimer()
        }
    }

    private func look() {
        guard !isAsking else { return }
        isAsking = true
        Task(executorPreference: scheduler.taskExecutor) { [self] in
            let pulse = await service.pulse()
            scheduler.execute { self.receive(pulse) }
        }
    }

    private func receive(_ next: ClusterPulse) {
        isAsking = false
        let last = pulse
        (pulse, pulseAt) = (next, scheduler.now)
        if let last {
            let changes = ClusterChange.all(from: last, to: next)
            for change in changes { tell(change.kind) { $0.change(change) } }
            isReportDue = isReportDue || changes.contains { $0.kind != .recovery }
        }
        tell(.sample) { $0.sample(next) }
        welcome()
        if isReportDue || scheduler.now - reportedAt > Limits.fullReportInterval { report() }
    }

    /// The whole document: it takes a question to each node that may wait, so the samples do not wait for it.
    private func report() {
        guard !isReporting else { return }
        (isReporting, isReportDue, reportedAt) = (true, false, scheduler.now)
        Task { [self] in
            let document = ClusterDocument(await service.cluster())
            scheduler.execute { [self] in
                isReporting = false
                tell(.cluster) { $0.put(.cluster, document) }
                guard document.warnings != warnings else { return }
                warnings = document.warnings
                tell(.warning) { $0.put(.warnings, document.warnings) }
            }
        }
    }

    // MARK: Telling

    private func event(
        _ kind: StreamEvent.Kind, of task: TaskID? = nil,
        _ put: (inout JSONObjectWriter<StreamEvent.Field>) -> Void
    ) -> StreamEvent {
        number += 1
        let node = pulse?.answeredBy ?? NodeID(name: service.nodeName, generation: Generation(0))
        return StreamEvent(kind, of: task, number, from: node, at: scheduler.timestamp, put)
    }

    private func tell(_ kind: StreamEvent.Kind, _ put: (inout JSONObjectWriter<StreamEvent.Field>) -> Void) {
        let event = event(kind, put)
        if kind.isState { states[kind] = event }
        if kind != .sample { remember(event) }
        for client in clients.values { client.send(event) }
    }

    private func remember(_ event: StreamEvent) {
        let now = scheduler.now
        past.append((now, event))
        pastBytes += event.bytes.count
        while let first = past.first, now - first.at > Limits.eventMemory || pastBytes > Limits.eventMemoryBytes {
            pastBytes -= first.event.bytes.count
            forgotten = first.event.number
            past.removeFirst()
        }
    }
}

extension ClusterChange {
    var kind: StreamEvent.Kind {
        switch self {
        case .member: .member
        case .view: .view
        case .takeover: .takeover
        case .recovery: .recovery
        }
    }
}

extension Limits {
    /// Those who listen at one node.
    static let eventClients = 100
    /// How often the cluster is looked at.
    static let pulseInterval = Duration.milliseconds(250)
    /// The same, for each member: hundreds of answers are work.
    static let pulseIntervalPerMember = Duration.milliseconds(10)
    /// How often the whole report is told, without any reason.
    static let fullReportInterval = Duration.seconds(10)
    /// How long it is looked on after the last one has left.
    static let eventIdle = Duration.seconds(10)
    /// How long what has happened is remembered, for those who come back.
    static let eventMemory = Duration.seconds(60)
    static let eventMemoryBytes = 4 << 20
}
