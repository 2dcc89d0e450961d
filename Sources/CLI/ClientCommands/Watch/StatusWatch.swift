import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// `status --watch` on a terminal: the report, and below it what has happened lately.
struct StatusWatch {
    let options: ClientOptions
    let isWide: Bool

    /// Of what happens, so much stays in the block. What is older moves above it, for good.
    static let events = 8
    /// Two looks at a cluster in which much happens are so far apart.
    private static let rest = Duration.milliseconds(50)

    /// Until it is interrupted. The screen is the normal one, and needs no cleaning up.
    func run() async throws {
        let client = try options.watchClient()
        let news = News(client)
        let alerts = AlertPoller()
        let tasks = [Task { await news.run() }, Task { await alerts.run(client) }]
        defer { for task in tasks { task.cancel() } }
        var page = StatusPage()
        for await _ in news.moments {
            let local = options.isLocal ? try ClusterFolder().require() : nil
            // Dropped: it is asked for again in a moment.
            async let queues = try? client.get("/api/queues", as: QueuesDocument.self)
            // Dropped: the page says that nobody answers.
            let cluster = try? await client.get("/api/cluster", as: ClusterDocument.self)
            if let cluster { await client.meet(cluster.members) }
            let report = StatusReport(cluster: cluster, queues: await queues, alerts: await alerts.latest, local: local)
            let terminal = Terminal(descriptor: STDOUT_FILENO)
            guard !isOutputClosed() else { return }
            writeToOutput(page.redrawn(report, isWide: isWide, terminal: terminal))
            try await Task.sleep(for: Self.rest)
        }
    }
}

/// Fetches alerts on its own schedule: they are expensive to compute, and a slow response must not delay a redraw.
private actor AlertPoller {
    private(set) var latest: [Alert] = []

    private static let interval = Duration.seconds(2)

    func run(_ client: WatchClient) async {
        repeat {
            guard let node = await client.current() else { continue }
            // Dropped: the previous alerts stay on screen until a request succeeds.
            if let alerts = try? await Alert.fetch(from: ClusterClient(nodes: [node])) { latest = alerts }
        } while await Task.pause(for: Self.interval)
    }
}

/// What `status --watch` has on the screen.
struct StatusPage {
    private var block = LiveBlock()
    private var story = ClusterStory()
    private var events: [ClusterStory.Event] = []

    /// What to write for a new report.
    mutating func redrawn(_ report: StatusReport, isWide: Bool, terminal: Terminal) -> String {
        let (columns, rows) = (terminal.columns ?? 80, terminal.rows ?? 24)
        var terminal = terminal
        // The last one stays empty.
        terminal.columns = max(1, columns - 1)
        let now = Timestamp(milliseconds: Int64(report.now.timeIntervalSince1970 * 1000))
        // A warning is told late, with the time of its beginning.
        events = (events + story.take(report.cluster, at: now)).sorted { $0.at.milliseconds < $1.at.milliseconds }
        var lines = report.lines(isWide: isWide, terminal: terminal)
        // The cursor has the last row, and an empty line stands before the events.
        var room = rows - lines.count - 2
        var told: [[String]] = []
        for event in events.reversed().prefix(StatusWatch.events) {
            let text = Self.lines(event, terminal)
            room -= text.count
            guard room >= 0 else { break }
            told.append(text)
        }
        let old = events.prefix(events.count - told.count)
        events.removeFirst(old.count)
        if !told.isEmpty { lines += [""] + told.reversed().joined() }
        return block.redrawn(lines, above: old.flatMap { Self.lines($0, terminal) }, columns: columns, rows: rows)
    }

    private static func lines(_ event: ClusterStory.Event, _ terminal: Terminal) -> [String] {
        let time = LocalTime.clock(event.at)
        let indent = time.count + 2
        return wrapped(printable(event.text), width: max(10, (terminal.columns ?? 80) - indent)).enumerated().map {
            let start = $0 == 0 ? terminal.paint(time, .grey) + "  " : String(repeating: " ", count: indent)
            return start + terminal.paint($1, event.colour)
        }
    }
}
