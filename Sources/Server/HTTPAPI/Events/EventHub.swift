import ApusAPIReports
import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer

/// Polls the cluster's live statistics while any client is connected, and broadcasts the resulting events. One poll
/// serves all clients.
final class EventHub {
    private let service: any ClusterService
    private let isReadOnly: Bool
    /// The URL scheme of the members' HTTP addresses.
    private let scheme: String
    private let keepAliveInterval: Duration
    private let scheduler: any Scheduler
    private var clients: [ObjectIdentifier: EventClient] = [:]  // Bound: one entry per connection.
    private var stats: ClusterLiveStats?
    private var statsReceivedAt = Instant.zero
    private var isFetchingStats = false
    private var timer: (any ScheduledAction)?
    /// The time at which the last client disconnected.
    private var idleSince = Instant.zero
    private var isReportDue = true
    private var isReporting = false
    private var reportedAt = Instant.zero
    private var warnings: [String] = []
    private var lastEventNumber: UInt64 = 0
    private var replayBuffer = EventReplayBuffer()
    /// The newest full-state event of each kind, which is sent to newly connected clients.
    private var latestStates: [StreamEvent.Kind: StreamEvent] = [:]  // Bound: one entry per event kind.
    private lazy var follower = TaskFollower(service, on: scheduler) { [weak self] id, document in
        self?.makeEvent(.task, of: id) { object in
            object.writeMember(.taskID, id)
            object.writeMember(.task, document)
        }
    }
    /// Newly connected clients that are waiting for the first statistics.
    private var pendingClients: [(ResponseStream, EventRequest)] = []

    /// Creates a hub. Polling starts when the first client connects.
    ///
    /// - Parameter keepAliveInterval: The idle time after which each client gets a keep-alive.
    init(
        _ service: any ClusterService, isReadOnly: Bool = false, isSecure: Bool = false,
        keepAliveInterval: Duration = ServerSettings().keepAliveInterval,
        on scheduler: any Scheduler
    ) {
        self.keepAliveInterval = keepAliveInterval
        self.service = service
        self.isReadOnly = isReadOnly
        scheme = isSecure ? "https" : "http"
        self.scheduler = scheduler
    }

    var isAtClientLimit: Bool { clients.count + pendingClients.count >= Limits.eventClients }

    // MARK: Clients

    func addClient(stream: ResponseStream, request: EventRequest) {
        let isFresh = stats != nil && scheduler.now - statsReceivedAt < Limits.eventPollInterval * 4
        pendingClients.append((stream, request))
        stream.onEnd = { [self] in
            pendingClients.removeAll { $0.0 === stream }
            if let client = clients.removeValue(forKey: ObjectIdentifier(stream)) { follower.removeClient(client) }
            if clients.isEmpty { idleSince = scheduler.now }
        }
        if isFresh { admitPendingClients() } else { fetchStats() }
    }

    private func admitPendingClients() {
        guard let stats else { return }
        for (stream, request) in pendingClients {
            let client = EventClient(
                stream, request, on: scheduler,
                makeLaggingEvent: { [self] skipped in
                    // Events were dropped for this slow client, so schedule a full cluster report to bring the client
                    // up to date.
                    isReportDue = true
                    return makeEvent(.lagging) { object in
                        object.writeMember(.skipped) { json in
                            json.writeObject(
                                skipped.map { (key: $0.key.rawValue, value: $0.value) }.indexSorted { $0.key < $1.key })
                        }
                    }
                })
            stream.onCaughtUp = { client.flushBacklog() }
            stream.onServerShutdown = { [self] in client.send(byeEvent) }
            let last = request.after.flatMap { EventID($0, of: stats.respondingNode) }
            let missed = last.flatMap { self.missedEvents(since: $0.number) }
            client.send(
                makeEvent(.hello) {
                    $0.writeHelloEventFields(stats, pollInterval: interval, isResumed: missed != nil, urlScheme: scheme)
                    $0.writeMember(.readOnly, isReadOnly)
                })
            if let missed { for event in missed { client.send(event) } }
            if missed == nil, isReportFresh, let report = latestStates[.cluster] { client.send(report) }
            if let sample = latestStates[.sample] { client.send(sample) }
            clients[ObjectIdentifier(stream)] = client
            follower.follow(request.tasks, for: client)
        }
        pendingClients = []
        if !isReportFresh { isReportDue = true }
        scheduleNextPoll()
    }

    private var isReportFresh: Bool {
        scheduler.now - reportedAt <= Limits.fullReportInterval && latestStates[.cluster] != nil
    }

    /// Returns the buffered events that were sent after event `eventNumber`. Returns nil if some of them have already
    /// left the replay buffer, or if `eventNumber` is higher than the number of any event sent so far.
    private func missedEvents(since eventNumber: UInt64) -> [StreamEvent]? {
        eventNumber <= lastEventNumber ? replayBuffer.events(after: eventNumber) : nil
    }

    private var byeEvent: StreamEvent {
        makeEvent(.bye) { object in
            object.writeMember(.reason, "the node is shutting down")
            let others = (stats?.members ?? []).filter { $0.state == .alive && $0.name != self.service.nodeName }
            object.writeMember(.tryOthers, others.map { "\(self.scheme)://\($0.http)" })
        }
    }

    // MARK: Polling

    private var interval: Duration {
        max(Limits.eventPollInterval, Limits.eventPollIntervalPerMember * (stats?.members.count ?? 0))
    }

    private func scheduleNextPoll() {
        guard timer == nil else { return }
        timer = scheduler.schedule(after: interval) { [self] in
            timer = nil
            // Polling continues briefly without clients, because a browser that reloads the page reconnects at once.
            guard !clients.isEmpty || scheduler.now - idleSince < Limits.eventIdleTimeout else { return }
            for client in clients.values { client.sendKeepAliveIfIdle(for: keepAliveInterval) }
            fetchStats()
            scheduleNextPoll()
        }
    }

    private func fetchStats() {
        guard !isFetchingStats else { return }
        isFetchingStats = true
        Task(executorPreference: scheduler.taskExecutor) { [service, hub = LoopBound(self, on: scheduler)] in
            let stats = await service.monitoring.liveStats()
            hub.execute { $0.broadcastEvents(from: stats) }
        }
    }

    private func broadcastEvents(from newStats: ClusterLiveStats) {
        isFetchingStats = false
        let last = stats
        (stats, statsReceivedAt) = (newStats, scheduler.now)
        if let last {
            let changes = ClusterChange.changesBetween(last, and: newStats)
            for change in changes { broadcast(change.kind) { $0.writeChangeEventFields(change) } }
            isReportDue = isReportDue || changes.contains { $0.kind != .recovery }
        }
        broadcast(.sample) { $0.writeSampleEventFields(newStats) }
        admitPendingClients()
        if isReportDue || scheduler.now - reportedAt > Limits.fullReportInterval { broadcastClusterReport() }
    }

    /// Fetches and broadcasts the full cluster report. The report is fetched separately from the live statistics,
    /// because it needs a potentially slow request to every node.
    private func broadcastClusterReport() {
        guard !isReporting else { return }
        (isReporting, isReportDue, reportedAt) = (true, false, scheduler.now)
        Task { [service, hub = LoopBound(self, on: scheduler)] in
            let document = ClusterDocument(await service.monitoring.clusterReport())
            hub.execute { $0.broadcastEvents(from: document) }
        }
    }

    private func broadcastEvents(from document: ClusterDocument) {
        isReporting = false
        broadcast(.cluster) { $0.writeMember(.cluster, document) }
        guard document.warnings != warnings else { return }
        warnings = document.warnings
        broadcast(.warning) { $0.writeMember(.warnings, document.warnings) }
    }

    // MARK: Broadcasting

    private func makeEvent(
        _ kind: StreamEvent.Kind, of task: TaskID? = nil,
        _ writeFields: (inout JSONObjectWriter<StreamEvent.Field>) -> Void
    ) -> StreamEvent {
        lastEventNumber += 1
        let node = stats?.respondingNode ?? NodeID(name: service.nodeName, generation: Generation(0))
        return StreamEvent(kind, of: task, lastEventNumber, from: node, at: scheduler.timestamp, writeFields)
    }

    private func broadcast(_ kind: StreamEvent.Kind, _ writeFields: (inout JSONObjectWriter<StreamEvent.Field>) -> Void)
    {
        let event = makeEvent(kind, writeFields)
        if kind.isState { latestStates[kind] = event }
        if kind != .sample { replayBuffer.append(event, at: scheduler.now) }
        for client in clients.values { client.send(event) }
    }
}

extension ClusterChange {
    var kind: StreamEvent.Kind {
        switch self {
        case .member: .member
        case .view: .view
        case .failover: .failover
        case .recovery: .recovery
        }
    }
}

extension Limits {
    /// The maximum number of event stream clients per node.
    static let eventClients = 100
    /// The minimum interval between polls of the cluster's statistics.
    static let eventPollInterval = Duration.milliseconds(250)
    /// The minimum poll interval per cluster member, which is multiplied by the number of members. Large clusters are
    /// thus polled less often, because every member must respond to each poll.
    static let eventPollIntervalPerMember = Duration.milliseconds(10)
    /// The interval at which the full cluster report is sent even if nothing has changed.
    static let fullReportInterval = Duration.seconds(10)
    /// How long polling continues after the last client has disconnected.
    static let eventIdleTimeout = Duration.seconds(10)
}
