import ApusAPIModel
public import ApusPrimitives
public import ApusTaskLedger
public import ApusWebClient
import HTTPTypes
public import Logging
import Synchronization

/// Sends the traces of tasks that have ended to a receiver, over OTLP/HTTP.
///
/// - Tasks are handed over on the loop of their node, which waits for nothing: spans are made and sent elsewhere.
/// - What there is no room for is dropped. The log counts it, and what else is lost.
/// - A request is repeated when the receiver says so, or did not answer. Ids are the same then, so no span comes twice. What the
///   receiver has refused, or taken in part, is not repeated.
public final class TraceExporter: Sendable {
    public typealias SendRequest = @Sendable (OutboundRequest) async throws(TransferError) -> OutboundResponse

    private struct Mailbox {
        var tasks: [TaskRecord] = []
        /// Of these.
        var spans = 0
        var oldest: ContinuousClock.Instant?
        /// Tasks whose spans are lost, and which the log does not tell of yet; and why the last of them are.
        var lost = (tasks: 0, reason: "")
        var lastLossLoggedAt: ContinuousClock.Instant?
        /// Runs that were taken not long ago: the owner may tell of an end again.
        var known: Set<Run> = []  // Bound: `knownRuns`.
        var formerlyKnown: Set<Run> = []  // Bound: `knownRuns`.
        /// What is there is sent at once, and nothing waits for more.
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

    /// - Parameter sleep: waits between two attempts of a request.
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

    // MARK: Taking

    /// A task has ended, and that is committed. Returns at once.
    ///
    /// - Parameter now: by the clock of the node. A node that takes over, or has a new registry, tells of old ends again: those
    ///   who sent them lived long after.
    public func enqueue(_ record: TaskRecord, at now: Timestamp) {
        guard TaskSpans.isSampled(record, settings.sampler), let end = record.finishedAt,
            now.milliseconds - end.milliseconds < Self.maxAgeMilliseconds
        else { return }
        let spans = 3 + 2 * record.history.steps.count
        let outline = record.summaryWithHistory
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

    /// Tasks for one request; empty: it is too early, or there are none. Nil: none will come.
    private func nextBatch() -> [TaskRecord]? {
        mailbox.withLock { box in
            guard let oldest = box.oldest else { return box.isClosing ? nil : [] }
            guard box.isClosing || box.spans >= Self.spansPerRequest || ContinuousClock.now - oldest >= Self.batchDelay
            else { return [] }
            var sum = 0
            let count = box.tasks.prefix { record in
                sum += 3 + 2 * record.history.steps.count
                return sum <= Self.spansPerRequest
            }.count
            let taken = Array(box.tasks.prefix(max(1, count)))
            box.tasks.removeFirst(taken.count)
            box.spans -= taken.reduce(0) { $0 + 3 + 2 * $1.history.steps.count }
            if box.tasks.isEmpty { box.oldest = nil }
            return taken
        }
    }

    // MARK: Sending

    public func start() {
        let sending = Task {
            while !Task.isCancelled, let tasks = nextBatch() {
                logLostTraces()
                if tasks.isEmpty {
                    // Cancelled: the loop ends.
                    await Task.pause(for: Self.pollInterval)
                } else {
                    await send(tasks)
                }
            }
        }
        mailbox.withLock { $0.sending = sending }
    }

    /// Sends what is left, and gives up after `limit`.
    public func finish(within limit: Duration) async {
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
        if left > 0 { recordLoss(left, "the node is shutting down") }
        logLostTraces(isLast: true)
    }

    private func send(_ tasks: [TaskRecord]) async {
        let spans = tasks.flatMap { TaskSpans.spans(of: $0, owner: node, settings.sampler) }
        guard !spans.isEmpty else { return }
        var headers = settings.headers
        headers[.contentType] = "application/json"
        let document = SpanDocument(
            service: settings.service, node: node.rawValue, resource: settings.resource, spans: spans)
        let request = OutboundRequest(
            .post, settings.url, headers: headers, body: JSONWriter.bytes(of: document, reserving: 700 * spans.count),
            timeout: Self.requestTimeout, maxResponseBytes: 4096)
        var backoff = Duration.seconds(1)
        var hasLoggedFailure = false
        while true {
            let reason: String
            var delay = backoff
            do throws(TransferError) {
                let response = try await sendRequest(request)
                switch response.status {
                case 200..<300: return handleSuccess(tasks.count, response, hasLoggedFailure)
                case 429, 502, 503, 504:
                    reason = "the collector returned HTTP \(response.status)"
                    // The header can only lengthen the backoff, or `Retry-After: 0` would cause a busy loop.
                    let requested = RetryAfter.parse(response.headers, now: RetryAfter.now) ?? .zero
                    delay = max(backoff, min(requested, Self.maxRetryAfter))
                default:
                    let text = String(decoding: response.body.prefix(200), as: UTF8.self)
                    return recordLoss(tasks.count, "the collector returned HTTP \(response.status): \(text)")
                }
            } catch {
                // One that came too late for an answer may have arrived: it comes with the same ids again.
                if case .cancelled = error { return recordLoss(tasks.count, "the node is shutting down") }
                reason = "\(error)"
            }
            if !hasLoggedFailure {
                logger.warning(
                    "cannot export traces; will retry", metadata: ["to": "\(settings.url)", "reason": "\(reason)"])
                hasLoggedFailure = true
            }
            logLostTraces()
            do { try await sleep(delay) } catch { return recordLoss(tasks.count, "the node is shutting down") }
            backoff = min(backoff * 2, Self.maxBackoff)
        }
    }

    private func handleSuccess(_ tasks: Int, _ response: OutboundResponse, _ wasLate: Bool) {
        if wasLate { logger.info("trace export resumed", metadata: ["to": "\(settings.url)"]) }
        // It has taken the others: they must not come again.
        let text = String(decoding: response.body, as: UTF8.self)
        if text.contains("\"rejectedSpans\""), !text.contains(/"rejectedSpans"\s*:\s*"?0"?[,}\s]/) {
            recordLoss(tasks, "the collector rejected some spans: \(text.prefix(200))")
        }
    }

    private func recordLoss(_ tasks: Int, _ reason: String) {
        mailbox.withLock { $0.lost = ($0.lost.tasks + tasks, reason) }
    }

    /// At once, and then once a minute: a receiver that refuses everything must not fill the log.
    private func logLostTraces(isLast: Bool = false) {
        let lost = mailbox.withLock { box in
            let now = ContinuousClock.now
            guard box.lost.tasks > 0, isLast || box.lastLossLoggedAt.map({ now - $0 >= Self.lossLogInterval }) ?? true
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
    /// How long a span waits for others.
    private static let batchDelay = Duration.seconds(5)
    /// How often it is looked whether there are enough.
    private static let pollInterval = Duration.milliseconds(250)
    private static let requestTimeout = Duration.seconds(10)
    private static let maxBackoff = Duration.seconds(30)
    private static let maxRetryAfter = Duration.seconds(300)
    private static let knownRuns = 8192
    /// Between two lines of the log about lost traces.
    private static let lossLogInterval = Duration.seconds(60)
    /// Milliseconds after which an end was told by somebody else.
    private static let maxAgeMilliseconds: Int64 = 60_000
}
