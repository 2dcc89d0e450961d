import ApusPrimitives
import ApusTaskLedger

/// Builds the spans of a finished task from its ledger record.
///
///     submit - wait - attempt at node-2 (error: interrupted) - wait - attempt at node-3
///
/// The trace therefore includes attempts whose node died without reporting. Span IDs are derived from the task and the
/// attempt, so a rebuilt span has the same ID. Attribute names follow OpenTelemetry's messaging conventions, which are
/// not stable yet, and appear only in this file.
struct TaskSpans {
    private let record: TaskRecord
    private let owner: NodeName
    private let trace: TraceID
    /// The ID of the client's span in which the task was submitted. Nil if the task has no valid `traceparent`.
    private let submitterSpan: UInt64?
    private var all: [Span] = []

    /// Returns the spans of the task's last run, or an empty list if the task is not sampled.
    static func spans(of record: TaskRecord, owner: NodeName, sampler: TraceSampler = TraceSampler()) -> [Span] {
        guard isSampled(record, by: sampler), let end = record.finishedAt else { return [] }
        var builder = TaskSpans(record, owner)
        builder.buildSpans(until: end)
        return builder.all
    }

    static func isSampled(_ record: TaskRecord, by sampler: TraceSampler) -> Bool {
        // A workflow has no spans of its own, because only its tasks run.
        record.status.isFinal && record.spec.kind.isCounted
            && sampler.shouldSample(record.id, parent: parentTraceContext(of: record))
    }

    private static func parentTraceContext(of record: TaskRecord) -> TraceContext? {
        record.spec.metadata.first { $0.key == "traceparent" }.flatMap { TraceContext($0.value) }
    }

    private init(_ record: TaskRecord, _ owner: NodeName) {
        self.record = record
        self.owner = owner
        let context = Self.parentTraceContext(of: record)
        trace = context?.trace ?? TraceID(high: record.id.high, low: record.id.low)
        submitterSpan = context?.span
    }

    // MARK: Building spans

    private mutating func buildSpans(until end: Timestamp) {
        let entries = record.history.entries.filter { $0.run == record.run }
        var since = record.id.createdAt
        if record.run == 1 {
            addSpan(
                named: "submit", kind: .producer, id: spanID(for: .submission), parent: submitterSpan, start: since,
                end: since, operation: "send")
        } else if let begin = entries.first(where: { $0.kind == .retried }) {
            since = begin.at
        } else if let first = entries.first {
            // The retry event that began this run has been dropped from the task's history. Use the time of the run's
            // oldest remaining event as the start of the run.
            since = first.leasedAt ?? first.at
        }
        for entry in entries where entry.token != nil && entry.token != record.finalToken {
            let problem: TaskFailure?
            switch entry.kind {
            case .suspended: problem = nil
            case .attemptFailed(let failure): problem = failure
            case .interrupted(let isBlamed):
                // Skip a lease that was released before its attempt started.
                guard isBlamed || entry.startedAt != nil else { continue }
                problem = TaskFailure(
                    type: "interrupted", message: "\(entry.node?.rawValue ?? "the node") failed or released the task",
                    isRetryable: true)
            case .ended, .retried, .changed, .cancelRequested, .released: continue
            }
            addAttemptSpan(
                token: entry.token, node: entry.node, from: entry.startedAt ?? entry.leasedAt, waitingSince: &since,
                until: entry.at, failure: problem)
        }
        guard let token = record.finalToken, token.run == record.run, record.mergedInto == nil else {
            let errorType = record.mergedInto != nil && record.status == .completed ? nil : record.status.name
            return addWaitSpan(from: since, until: end, id: spanID(for: .end), errorType: errorType)
        }
        let start = record.leasedAt.map { record.startedAt ?? $0 }
        var problem = record.failure
        if record.status == .cancelled || record.status == .expired {
            problem = TaskFailure(
                type: record.status.name, message: "the task was cancelled or expired", isRetryable: false)
        }
        // Find the attempt in the task's history, as a fallback for its start time. The task record lacks that time if
        // the attempt completed after its lease was revoked.
        let former = entries.first { $0.token == token }
        addAttemptSpan(
            token: token, node: record.worker, from: start ?? former?.startedAt ?? former?.leasedAt,
            waitingSince: &since, until: end,
            failure: record.status == .completed ? nil : problem)
    }

    private mutating func addAttemptSpan(
        token: FencingToken?, node: NodeName?, from start: Timestamp?, waitingSince: inout Timestamp,
        until end: Timestamp,
        failure problem: TaskFailure?
    ) {
        guard let token else { return }
        let start = max(start ?? waitingSince, waitingSince)
        addWaitSpan(from: waitingSince, until: start, id: spanID(for: .wait, token: token))
        var attributes: [Span.Attribute] = [
            .init("apus.attempt", Int64(record.attemptNumber(of: token))), .init("apus.run", Int64(token.run)),
        ]
        if let node { attributes.append(.init("apus.node", node.rawValue)) }
        if let problem { attributes.append(.init("error.type", problem.type)) }
        addSpan(
            named: "process", kind: .consumer, id: spanID(for: .attempt, token: token),
            parent: spanID(for: .submission), start: start, end: end,
            operation: "process",
            attributes: attributes,
            errorMessage: problem?.message)
        waitingSince = max(waitingSince, end)
    }

    /// Adds a span for a period in which the task waited to run.
    ///
    /// - Parameter errorType: The task's final status if the task finished while it was waiting, and otherwise nil.
    private mutating func addWaitSpan(from start: Timestamp, until end: Timestamp, id: UInt64, errorType: String? = nil)
    {
        guard end > start || errorType != nil else { return }
        addSpan(
            named: "wait", kind: .internalOperation, id: id, parent: self.spanID(for: .submission), start: start,
            end: end,
            attributes: errorType.map { [Span.Attribute("error.type", $0)] } ?? [],
            errorMessage: errorType)
    }

    private mutating func addSpan(
        named name: String, kind: Span.Kind, id: UInt64, parent: UInt64?, start: Timestamp, end: Timestamp,
        operation: String? = nil, attributes: [Span.Attribute] = [], errorMessage problem: String? = nil
    ) {
        var common: [Span.Attribute] = [
            .init("messaging.system", "apus"), .init("messaging.destination.name", record.spec.type),
            .init("messaging.message.id", record.id.description), .init("apus.queue", record.spec.queue),
            .init("apus.owner", owner.rawValue),
        ]
        if let operation { common.append(.init("messaging.operation.type", operation)) }
        all.append(
            Span(
                trace: trace, id: id, parent: parent, name: "\(name) \(record.spec.type)", kind: kind, start: start,
                // Clock skew between nodes can put the end before the start.
                end: max(start, end), attributes: common + attributes, errorMessage: problem))
    }

    // MARK: Span IDs

    private enum Part: UInt64 {
        case submission = 1
        case wait
        case attempt
        case end
    }

    private func spanID(for part: Part, token: FencingToken? = nil) -> UInt64 {
        var hash = SeededGenerator(seed: record.id.high)
        for word in [
            record.id.low, part.rawValue, UInt64(part == .submission ? 0 : record.run), token?.term.rawValue ?? 0,
            UInt64(token?.attempt ?? 0),
        ] {
            hash = SeededGenerator(seed: hash.next() ^ word)
        }
        // Zero is not a valid span ID.
        return max(1, hash.next())
    }
}
