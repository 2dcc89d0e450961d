public import ApusPrimitives
public import ApusTaskLedger
public import ApusWebClient
import HTTPTypes
public import Logging
import Synchronization

/// Exports the traces of finished tasks to a collector over OTLP/HTTP.
///
/// - The node's event loop enqueues tasks without blocking. A background task builds and sends the spans.
/// - Tasks that do not fit in the queue are dropped. All losses are counted in the log.
/// - A request is retried after a retryable status or a missing response. The span IDs stay the same, so a retry
///   creates no new spans. Rejected and partially accepted requests are not retried.
public final class TraceExporter: Sendable {
    public typealias SendRequest = @Sendable (OutboundRequest) async throws(TransferError) -> OutboundResponse

    private struct Mailbox {
        var tasks: [TaskRecord] = []
        /// The estimated number of spans in `tasks`.
        var spans = 0
        var oldest: ContinuousClock.Instant?
        /// The number of tasks whose traces were lost since the last warning was logged, and the reason for the latest
        /// loss.
        var lost = (tasks: 0, reason: "")
        var lastLossLoggedAt: ContinuousClock.Instant?
        /// The task runs that were enqueued recently. Used to skip duplicates, because a node may report the same
        /// outcome twice.
        var known: Set<Run> = []  // Bound: at most `knownRuns` entries.
        var formerlyKnown: Set<Run> = []  // Bound: at most `knownRuns` entries.
        /// Whether the exporter is shutting down. If true, queued tasks are sent without waiting for a full batch.
        var isClosing = false
        var sending: Task<Void, Never>?
    }

    private struct Run: Hashable {
        var task: TaskID
        var number: UInt32
    }

    private let settings: TraceSettings
    private let node: NodeName
    private let logger: Logger
    private let sendRequest: SendRequest
    private let sleep: @Sendable (Duration) async throws -> Void
    private let mailbox = Mutex(Mailbox())

    /// Creates the exporter.
    ///
    /// - Parameter sleep: Waits between the retries of a request.
    public init(
        _ settings: TraceSettings, node: NodeName, logger: Logger, sendRequest: @escaping SendRequest,
        sleep: @escaping @Sendable (Duration) async throws -> Void = { try await Task.sleep(for: $0) }
    ) {
        self.sleep = sleep
        self.settings = settings
        self.node = node
        self.logger = logger
        self.sendRequest = sendRequest
    }

    // MARK: Queueing

    /// Enqueues a finished task so that its trace is exported. Does not block.
    ///
    /// - Parameter now: The node's current time, used to skip outcomes older than a minute. A node reports old outcomes
    ///   again after a failover or a registry reset, and their traces were already exported.
    public func enqueue(_ record: TaskRecord, at now: Timestamp) {
        guard TaskSpans.isSampled(record, by: settings.sampler), let end = record.finishedAt,
            now.milliseconds - end.milliseconds < Self.maxAgeMilliseconds
        else { return }
        let spans = 3 + 2 * record.history.entries.count
        let outline = record.summaryWithHistory.withoutLogs
        mailbox.withLock { box in
            let run = Run(task: record.id, number: record.run)
            guard !box.formerlyKnown.contains(run), box.known.insert(run).inserted else { return }
            if box.known.count >= Self.knownRuns { (box.formerlyKnown, box.known) = (box.known, []) }
            guard box.spans + spans <= Self.queuedSpans else {
                box.lost = (box.lost.tasks + 1, "the export queue is full")
                return
            }
            box.tasks.append(outline)
            box.spans += spans
            if box.oldest == nil { box.oldest = .now }
        }
    }

    /// Removes and returns the tasks for one request. Returns an empty list if no batch is due, and nil once the
    /// exporter is closed and empty.
    private func takeNextBatch() -> [TaskRecord]? {
        mailbox.withLock { box in
            guard let oldest = box.oldest else { return box.isClosing ? nil : [] }
            guard box.isClosing || box.spans >= Self.spansPerRequest || ContinuousClock.now - oldest >= Self.batchDelay
            else { return [] }
            var sum = 0
            let count = box.tasks.prefix { record in
                sum += 3 + 2 * record.history.entries.count
                return sum <= Self.spansPerRequest
            }.count
            let taken = Array(box.tasks.prefix(max(1, count)))
            box.tasks.removeFirst(taken.count)
            box.spans -= taken.reduce(0) { $0 + 3 + 2 * $1.history.entries.count }
            if box.tasks.isEmpty { box.oldest = nil }
            return taken
        }
    }

    // MARK: Sending

    public func start() {
        let sending = Task {
            while !Task.isCancelled, let tasks = takeNextBatch() {
                logLostTraces()
                if tasks.isEmpty {
                    // If the exporter is cancelled, this sleep returns early and the loop ends.
                    await Task.sleepUntilElapsedOrCancelled(for: Self.pollInterval)
                } else {
                    await sendTraces(of: tasks)
                }
            }
        }
        mailbox.withLock { $0.sending = sending }
    }

    /// Sends the remaining traces and stops the exporter. Traces that are not sent within `limit` are logged as lost.
    public func flushAndStop(within limit: Duration) async {
        let sending = mailbox.withLock { box in
            box.isClosing = true
            return box.sending
        }
        guard let sending else { return }
        let watch = Task {
            try await Task.sleep(for: limit)
            sending.cancel()
        }
        await sending.value
        watch.cancel()
        let left = mailbox.withLock { box in
            defer { box.tasks = [] }
            return box.tasks.count
        }
        if left > 0 { recordLostTraces(taskCount: left, reason: "the node is shutting down") }
        logLostTraces(ignoringRateLimit: true)
    }

    private func sendTraces(of tasks: [TaskRecord]) async {
        let spans = tasks.flatMap { TaskSpans.spans(of: $0, owner: node, sampler: settings.sampler) }
        guard !spans.isEmpty else { return }
        var headers = settings.headers
        headers[.contentType] = "application/json"
        let document = SpanDocument(
            service: settings.service, node: node.rawValue, resource: settings.resource, spans: spans)
        let request = OutboundRequest(
            .post, settings.url, headers: headers,
            body: JSONWriter.encodedBytes(of: document, reserving: 700 * spans.count),
            timeout: Self.requestTimeout, maxResponseBytes: 4096)
        var backoff = Duration.seconds(1)
        var hasLoggedFailure = false
        while true {
            let reason: String
            var delay = backoff
            do throws(TransferError) {
                let response = try await sendRequest(request)
                switch response.status {
                case 200..<300:
                    return logSuccessfulExport(taskCount: tasks.count, response: response, wasRetried: hasLoggedFailure)
                case 429, 502, 503, 504:
                    reason = "the collector returned HTTP \(response.status)"
                    // Never wait less than the backoff, because `Retry-After: 0` would otherwise cause a busy loop.
                    let requested =
                        RetryAfterHeader.parseDelay(from: response.headers, now: RetryAfterHeader.now) ?? .zero
                    delay = max(backoff, min(requested, Self.maxRetryAfter))
                default:
                    let text = String(decoding: response.body.prefix(200), as: UTF8.self)
                    return recordLostTraces(
                        taskCount: tasks.count, reason: "the collector returned HTTP \(response.status): \(text)")
                }
            } catch {
                // A request that timed out may have arrived. The retry is harmless, because it has the same span IDs.
                if case .cancelled = error {
                    return recordLostTraces(taskCount: tasks.count, reason: "the node is shutting down")
                }
                reason = "\(error)"
            }
            if !hasLoggedFailure {
                logger.warning(
                    "cannot export traces; will retry", metadata: ["to": "\(settings.url)", "reason": "\(reason)"])
                hasLoggedFailure = true
            }
            logLostTraces()
            do { try await sleep(delay) } catch {
                return recordLostTraces(taskCount: tasks.count, reason: "the node is shutting down")
            }
            backoff = min(backoff * 2, Self.maxBackoff)
        }
    }

    private func logSuccessfulExport(taskCount tasks: Int, response: OutboundResponse, wasRetried: Bool) {
        if wasRetried { logger.info("trace export resumed", metadata: ["to": "\(settings.url)"]) }
        // Do not retry a partial success, because the collector has accepted the other spans.
        let text = String(decoding: response.body, as: UTF8.self)
        if text.contains("\"rejectedSpans\""), !text.contains(/"rejectedSpans"\s*:\s*"?0"?[,}\s]/) {
            recordLostTraces(taskCount: tasks, reason: "the collector rejected some spans: \(text.prefix(200))")
        }
    }

    private func recordLostTraces(taskCount tasks: Int, reason: String) {
        mailbox.withLock { $0.lost = ($0.lost.tasks + tasks, reason) }
    }

    /// Logs a warning if traces were lost. Unless `ignoringRateLimit` is true, logs at most once per minute, so that a
    /// collector that rejects everything cannot flood the log.
    private func logLostTraces(ignoringRateLimit: Bool = false) {
        let lost = mailbox.withLock { box in
            let now = ContinuousClock.now
            guard box.lost.tasks > 0,
                ignoringRateLimit || box.lastLossLoggedAt.map({ now - $0 >= Self.lossLogInterval }) ?? true
            else {
                return (tasks: 0, reason: "")
            }
            defer { (box.lost, box.lastLossLoggedAt) = ((0, ""), now) }
            return box.lost
        }
        guard lost.tasks > 0 else { return }
        logger.warning(
            "dropped traces",
            metadata: ["to": "\(settings.url)", "tasks": "\(lost.tasks)", "reason": "\(lost.reason)"])
    }

    // MARK: Limits

    private static let queuedSpans = 8192
    private static let spansPerRequest = 512
    /// How long a span waits for its batch to fill.
    private static let batchDelay = Duration.seconds(5)
    /// The interval at which the exporter checks whether a batch is due.
    private static let pollInterval = Duration.milliseconds(250)
    private static let requestTimeout = Duration.seconds(10)
    private static let maxBackoff = Duration.seconds(30)
    private static let maxRetryAfter = Duration.seconds(300)
    private static let knownRuns = 8192
    /// The minimum time between log lines about lost traces.
    private static let lossLogInterval = Duration.seconds(60)
    /// The age above which an outcome is assumed to have been exported already.
    private static let maxAgeMilliseconds: Int64 = 60_000
}
