import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// `status --watch` on a terminal: the report, and below it what has happened lately.
struct StatusWatch {
    let options: ClientOptions
    let isWide: Bool

    /// Of what happens, so much stays in the block. What is older moves above it, for good.
    static let maxVisibleEvents = 8
    /// Two looks at a cluster in which much happens are so far apart.
    private static let minRefreshInterval = Duration.milliseconds(50)

    /// Until it is interrupted. The screen is the normal one, and needs no cleaning up.
    func run() async throws {
        let client = try options.makeWatchClient()
        let refreshTrigger = RefreshTrigger(client)
        let alerts = AlertPoller()
        let tasks = [Task { await refreshTrigger.run() }, Task { await alerts.run(client) }]
        defer { for task in tasks { task.cancel() } }
        var page = StatusPage()
        for await _ in refreshTrigger.refreshes {
            let local = options.isLocal ? try LocalClusterDirectory().requireState() : nil
            // Dropped: it is asked for again in a moment.
            async let queues = try? client.get("/api/queues", as: QueuesDocument.self)
            // Dropped: the page says that nobody answers.
            let cluster = try? await client.get("/api/cluster", as: ClusterDocument.self)
            if let cluster { await client.updateNodes(from: cluster.members) }
            let report = StatusReport(cluster: cluster, queues: await queues, alerts: await alerts.latest, local: local)
            let terminal = Terminal(descriptor: STDOUT_FILENO)
            guard !isOutputClosed() else { return }
            writeToOutput(page.renderUpdate(report, isWide: isWide, terminal: terminal))
            try await Task.sleep(for: Self.minRefreshInterval)
        }
    }
}

/// Fetches alerts on its own schedule: they are expensive to compute, and a slow response must not delay a redraw.
private actor AlertPoller {
    private(set) var latest: [Alert] = []

    private static let interval = Duration.seconds(2)

    func run(_ client: WatchClient) async {
        repeat {
            guard let node = await client.currentNode() else { continue }
            // Dropped: the previous alerts stay on screen until a request succeeds.
            if let alerts = try? await Alert.fetch(from: ClusterClient(nodes: [node])) { latest = alerts }
        } while await Task.pause(for: Self.interval)
    }
}

/// What `status --watch` has on the screen.
struct StatusPage {
    private var region = LiveRegion()
    private var changeTracker = ClusterChangeTracker()
    private var events: [ClusterChangeTracker.Event] = []

    /// What to write for a new report.
    mutating func renderUpdate(_ report: StatusReport, isWide: Bool, terminal: Terminal) -> String {
        let (columns, rows) = (terminal.columns ?? 80, terminal.rows ?? 24)
        var terminal = terminal
        // The last one stays empty.
        terminal.columns = max(1, columns - 1)
        let now = Timestamp(milliseconds: Int64(report.now.timeIntervalSince1970 * 1000))
        // A warning is told late, with the time of its beginning.
        events = (events + changeTracker.update(report.cluster, at: now)).sorted {
            $0.at.milliseconds < $1.at.milliseconds
        }
        var lines = report.lines(isWide: isWide, terminal: terminal)
        // The cursor has the last row, and an empty line stands before the events.
        var freeRows = rows - lines.count - 2
        var visibleEvents: [[String]] = []
        for event in events.reversed().prefix(StatusWatch.maxVisibleEvents) {
            let text = Self.lines(event, terminal)
            freeRows -= text.count
            guard freeRows >= 0 else { break }
            visibleEvents.append(text)
        }
        let overflow = events.prefix(events.count - visibleEvents.count)
        events.removeFirst(overflow.count)
        if !visibleEvents.isEmpty { lines += [""] + visibleEvents.reversed().joined() }
        return region.renderUpdate(
            lines, above: overflow.flatMap { Self.lines($0, terminal) }, columns: columns, rows: rows)
    }

    private static func lines(_ event: ClusterChangeTracker.Event, _ terminal: Terminal) -> [String] {
        let time = LocalTime.formatTimeOfDay(event.at)
        let indent = time.count + 2
        return wordWrap(escapeControlCharacters(event.text), width: max(10, (terminal.columns ?? 80) - indent))
            .enumerated().map {
                let start = $0 == 0 ? terminal.colorize(time, .gray) + "  " : String(repeating: " ", count: indent)
                return start + terminal.colorize($1, event.color)
            }
    }
}
