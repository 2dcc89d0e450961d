import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusTaskLedger

/// Stores outcomes in the registry, once their ledger has committed them.
///
/// At most `Limits.registryWrites` are under way; those that fail wait until the registry is back. They stay in the ledger until they
/// are written.
///
/// Outcomes are written in batches, up to 20 ms after their commit. Outcomes that wait in a ledger while Redis is down
/// do not count against the node's capacity for tasks.
///
/// `@unchecked`: only touched on the loop.
final class OutcomeWriter: @unchecked Sendable {
    private let node: NodeContext
    var cluster: ClusterID?
    private var isStopped = false
    private var isBatching = false
    private var waiting: OutcomeQueue
    private(set) var writesInFlight = 0
    /// Workflows whose steps are not known yet: tried again at the next look.
    private var incompleteWorkflows: [TaskID] = []
    /// Those whose results are kept by nodes that could not be asked: tried again as well.
    private var awaitingResult: [TaskID] = []
    private var written: [(id: TaskID, token: FencingToken)] = []
    private(set) var memoryEstimate = RegistryMemoryEstimate()

    init(_ node: NodeContext) {
        self.node = node
        waiting = OutcomeQueue(limit: node.configuration.retention.unwrittenOutcomes)
    }

    func stop() { isStopped = true }

    /// Results that cannot be had do not count.
    var hasMore: Bool { !waiting.isEmpty || !incompleteWorkflows.isEmpty }

    func retryDeferred() {
        waiting.requeue(incompleteWorkflows + awaitingResult)
        (incompleteWorkflows, awaitingResult) = ([], [])
        writeQueued()
    }

    func enqueue(_ record: TaskRecord) {
        guard node.registry.storesResults else { return }
        waiting.append(record.id) { id in node.components.queue.onLoop { $0.owner.task(id) != nil } }
        scheduleWrite()
    }

    /// Nobody waits for the registry, so the outcomes of a moment travel together: each write wakes it, and then this node.
    private func scheduleWrite() {
        guard waiting.count < Limits.outcomeBatchSize else { return writeQueued() }
        guard !waiting.isEmpty, !isBatching else { return }
        isBatching = true
        _ = node.scheduler.schedule(after: Limits.outcomeBatchDelay) { [self] in
            isBatching = false
            writeQueued()
        }
    }

    func writeQueued() {
        guard node.registry.isConnected, !isStopped, let cluster else { return }
        while writesInFlight < Limits.registryWrites, let id = waiting.popFirst() {
            guard areStepsKnown(id) else {
                incompleteWorkflows.append(id)
                continue
            }
            guard let record = committedRecord(of: id) else { continue }
            writesInFlight += 1
            if record.detachedResult == nil {
                writeOutcome(record, record.result, cluster)
            } else {
                fetchResult(record)
            }
        }
    }

    /// Whether the steps are known, if it is a workflow: after a takeover that takes a while.
    private func areStepsKnown(_ id: TaskID) -> Bool {
        node.components.queue.onLoop { queue in
            queue.owner.task(id)?.spec.isWorkflow != true || queue.owner.workflowRecords(id) != nil
        }
    }

    /// Of the latest run, if it is committed. If not, it comes by itself once it is.
    private func committedRecord(of id: TaskID) -> TaskRecord? {
        node.components.queue.onLoop { queue in
            guard let record = queue.owner.task(id), record.status.isFinal else { return nil }
            return queue.owner.isVisible(record) ? record : nil
        }
    }

    /// The registry is given the whole document, also if the result is kept elsewhere.
    private func fetchResult(_ record: TaskRecord) {
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            guard let (id, detached) = record.detachedResult else { return }
            let loaded = await service.loadLargeResult(id, detached)
            node.scheduler.execute { self.handleFetchedResult(record, loaded) }
        }
    }

    private func handleFetchedResult(_ record: TaskRecord, _ loaded: LoadedResult) {
        guard let cluster, !isStopped else { return writesInFlight -= 1 }
        switch loaded {
        case .available(let result): writeOutcome(record, .inline(result), cluster)
        case .lost:
            node.logger.error(
                "a result is lost, because every disk that stored it is gone", metadata: ["task": "\(record.id)"])
            writeOutcome(record, nil, cluster)
        case .unreachable:
            writesInFlight -= 1
            // The node that keeps it may come back.
            awaitingResult.append(record.id)
        }
    }

    private func writeOutcome(_ record: TaskRecord, _ result: TaskResult?, _ cluster: ClusterID) {
        let (id, token) = (record.id, record.resultToken)
        // The lifetime counts from the task's end, also when the write is late or repeated after a failover.
        let now = node.components.queue.onLoop { $0.wallClock }
        let age = max(0, record.finishedAt.map { (now - $0).milliseconds } ?? 0)
        let stored = StoredResult(
            id: id, token: token, document: document(record, result, cluster),
            ttl: .milliseconds(max(1, Int64(clamping: record.spec.resultTTL) - age)))
        node.registry.writeResult(stored) { [self] outcome in
            if case .success(.written) = outcome {
                memoryEstimate.record(stored.document.count, for: stored.ttl, at: node.now)
            }
            handleWriteResult(id, token, outcome)
        }
    }

    private func handleWriteResult(_ id: TaskID, _ token: FencingToken, _ result: Result<WriteOutcome, RegistryError>) {
        writesInFlight -= 1
        node.components.registry.onLoop { $0.recordWriteResult(.result, result.map { _ in true }) }
        switch result {
        case .success:
            if written.isEmpty { node.scheduler.execute { [self] in reportWritten() } }
            written.append((id, token))
        case .failure(let error):
            waiting.requeue([id])
            switch error {
            case .refused, .overloaded, .unsupported:
                // It is there and does not want more: full, read-only, or too busy. Not again before the next look.
                return
            case .unavailable, .timedOut, .disconnected, .malformed, .stopped:
                break
            }
        }
        scheduleWrite()
    }

    private func reportWritten() {
        let outcomes = written
        written.removeAll()
        node.components.queue.onLoop { $0.handleOutcomesStored(outcomes) }
    }

    /// As `GET /api/tasks/{id}` shows it, with the cluster's id before it.
    private func document(_ record: TaskRecord, _ result: TaskResult?, _ cluster: ClusterID) -> [UInt8] {
        let view = node.view
        var snapshot = TaskSnapshot(record, owner: node.name, in: view, at: node.now, timestamp: node.timestamp)
        // In the registry it is whole, or lost.
        if let bytes = result?.inline {
            snapshot.result = bytes
            snapshot.detached = nil
        } else {
            snapshot.markResultLost()
        }
        guard record.spec.isWorkflow,
            let workflow = node.components.queue.onLoop({ $0.snapshot(ofWorkflow: record.id) })
        else {
            let size = 1024 + record.cost + (result?.byteCount ?? 0)
            let complete =
                documentPrefix(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot), reserving: size).dropFirst()
            guard complete.count > Limits.registryDocumentBytes else { return complete }
            // The result is what it is kept for. An earlier version took payloads that leave no room for it.
            snapshot.spec.payload = Array("null".utf8)
            return documentPrefix(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot)).dropFirst()
        }
        let document = WorkflowDocument(workflow)
        let complete = documentPrefix(cluster) + JSONWriter.bytes(of: document, reserving: 4096).dropFirst()
        return complete.count > Limits.registryDocumentBytes
            ? documentPrefix(cluster) + JSONWriter.bytes(of: document.withoutEdges).dropFirst() : complete
    }

    private func documentPrefix(_ cluster: ClusterID) -> [UInt8] { Array("{\"cluster\":\"\(cluster)\",".utf8) }
}

extension Limits {
    /// Outcomes that are written together, and how long the first of them waits for the others.
    static let outcomeBatchSize = 64
    static let outcomeBatchDelay = Duration.milliseconds(20)
    /// Results on their way to the registry at a time.
    static let registryWrites = 256
}
