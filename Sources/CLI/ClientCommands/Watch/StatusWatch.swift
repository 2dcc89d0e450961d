import ApusAPIReports
import ApusPrimitives
import Foundation

/// Runs `status --watch` on a terminal: the status report, with recent cluster events below it.
struct StatusWatch {
    let options: ClientOptions
    let isWide: Bool

    /// The number of events kept in the live region. Older events are printed permanently above it.
    static let maxVisibleEvents = 8
    /// The minimum time between two refreshes, which limits the request rate during a burst of events.
    private static let minRefreshInterval = Duration.milliseconds(50)

    /// Redraws the status until the process is interrupted. It uses the normal screen, so no cleanup is needed.
    func run() async throws {
        let client = try options.makeWatchClient()
        let refreshTrigger = RefreshTrigger(client)
        let alerts = AlertPoller()
        let tasks = [Task { await refreshTrigger.run() }, Task { await alerts.pollAlerts(using: client) }]
        defer { for task in tasks { task.cancel() } }
        var page = StatusPage()
        for await _ in refreshTrigger.refreshes {
            let local = try options.localCluster()
            // Dropped: the error from fetching the queues, because the next refresh fetches them again.
            async let queues = try? client.fetchDocument(at: StatusReport.queuesPath, as: QueuesDocument.self)
            // Dropped: the request error, because the report then shows that no node responded.
            let cluster = try? await client.fetchDocument(at: "/api/cluster", as: ClusterDocument.self)
            if let cluster { await client.updateNodeURLs(from: cluster.members) }
            let report = StatusReport(cluster: cluster, queues: await queues, alerts: await alerts.latest, local: local)
            let terminal = Terminal(descriptor: STDOUT_FILENO)
            guard !isOutputClosed() else { return }
            writeUnescapedOutput(page.renderUpdate(report, isWide: isWide, terminal: terminal))
            try await Task.sleep(for: Self.minRefreshInterval)
        }
    }
}

/// Fetches alerts on its own schedule: they are expensive to compute, and a slow response must not delay a redraw.
private actor AlertPoller {
    private(set) var latest: [Alert] = []

    private static let interval = Duration.seconds(2)

    func pollAlerts(using client: WatchClient) async {
        repeat {
            guard let node = await client.responsiveNodeURL() else { continue }
            // Dropped: the request error, because the previous alerts stay on screen until a request succeeds.
            if let alerts = try? await Alert.fetchAlerts(from: ClusterClient(nodes: [node])) { latest = alerts }
        } while await Task.sleepUntilElapsedOrCancelled(for: Self.interval)
    }
}

/// The screen contents of `status --watch`.
struct StatusPage {
    private var region = LiveRegion()
    private var changeTracker = ClusterChangeTracker()
    private var events: [ClusterChangeTracker.Event] = []

    /// Returns the terminal output that replaces the previous report with a new one.
    mutating func renderUpdate(_ report: StatusReport, isWide: Bool, terminal: Terminal) -> String {
        let (columns, rows) = (terminal.columns ?? 80, terminal.rows ?? 24)
        var terminal = terminal
        // Leave the rightmost column empty, because `LiveRegion` does not draw in it.
        terminal.columns = max(1, columns - 1)
        let now = Timestamp(milliseconds: Int64(report.now.timeIntervalSince1970 * 1000))
        // Sort all events again, because a warning is reported after a delay but is dated from when it began.
        events = (events + changeTracker.detectChanges(in: report.cluster, at: now)).sorted {
            $0.at.milliseconds < $1.at.milliseconds
        }
        var lines = report.renderLines(isWide: isWide, terminal: terminal)
        // Reserve one row for the cursor and one for the blank line before the events.
        var freeRows = rows - lines.count - 2
        var visibleEvents: [[String]] = []
        for event in events.reversed().prefix(StatusWatch.maxVisibleEvents) {
            let text = Self.renderEvent(event, terminal)
            freeRows -= text.count
            guard freeRows >= 0 else { break }
            visibleEvents.append(text)
        }
        let overflow = events.prefix(events.count - visibleEvents.count)
        events.removeFirst(overflow.count)
        if !visibleEvents.isEmpty { lines += [""] + visibleEvents.reversed().joined() }
        return region.renderUpdate(
            lines, permanentLinesAbove: overflow.flatMap { Self.renderEvent($0, terminal) }, columns: columns,
            rows: rows)
    }

    private static func renderEvent(_ event: ClusterChangeTracker.Event, _ terminal: Terminal) -> [String] {
        let time = LocalTime.formatTimeOfDay(event.at)
        let indent = time.count + 2
        return wordWrap(escapeControlCharacters(event.text), width: max(10, (terminal.columns ?? 80) - indent))
            .enumerated().map {
                let start = $0 == 0 ? terminal.colorize(time, .gray) + "  " : String(repeating: " ", count: indent)
                return start + terminal.colorize($1, event.color)
            }
    }
}
