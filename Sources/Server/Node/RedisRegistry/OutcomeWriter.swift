import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusTaskLedger

/// Writes committed outcomes to the registry.
///
/// Outcomes are written in batches, up to 20 ms after their commit, with at most `Limits.registryWrites` in flight.
/// Failed writes are retried when the registry is back. An outcome stays in its ledger until it is written, and does
/// not count against the node's task capacity in the meantime.
final class OutcomeWriter {
    private let node: NodeContext
    var cluster: ClusterID?
    private var isStopped = false
    private var isBatching = false
    private var waiting: OutcomeQueue
    /// The number of writes in flight, and the total size of their payloads.
    private var inFlight = (count: 0, payloadBytes: 0)
    var writesInFlight: Int { inFlight.count }
    /// Finished workflows whose outcomes cannot be written to the registry yet, because this node has not indexed their
    /// steps. The next maintenance run retries the writes.
    private var incompleteWorkflows: [TaskID] = []
    /// Tasks whose payload or large result could not be fetched. Retried in the next maintenance run.
    private var awaitingResult: [TaskID] = []
    private var written: [(id: TaskID, token: FencingToken)] = []
    private(set) var memoryEstimate = RegistryMemoryEstimate()

    init(_ node: NodeContext) {
        self.node = node
        waiting = OutcomeQueue(limit: Limits.queuedOutcomeIDs)
    }

    func stop() { isStopped = true }

    /// Whether outcomes remain to be written, not counting those whose result is unavailable.
    var hasMore: Bool { !waiting.isEmpty || !incompleteWorkflows.isEmpty }

    func retryDeferredWrites() {
        waiting.requeue(incompleteWorkflows + awaitingResult)
        (incompleteWorkflows, awaitingResult) = ([], [])
        writeQueuedOutcomes()
    }

    func enqueue(_ record: TaskRecord) {
        guard node.registry.storesResults else { return }
        waiting.append(record.id) { id in node.queue.onLoop { $0.owner.task(id) != nil } }
        scheduleWrite()
    }

    /// Writes the queued outcomes to the registry after a short delay, or immediately if they fill a batch. The delay
    /// is harmless, because no client waits for these writes. Batching saves wakeups on both this node and Redis.
    private func scheduleWrite() {
        guard waiting.count < Limits.outcomeBatchSize else { return writeQueuedOutcomes() }
        guard !waiting.isEmpty, !isBatching else { return }
        isBatching = true
        _ = node.scheduler.schedule(after: Limits.outcomeBatchDelay) { [self] in
            isBatching = false
            writeQueuedOutcomes()
        }
    }

    func writeQueuedOutcomes() {
        guard node.registry.isConnected, !isStopped, let cluster else { return }
        while writesInFlight < Limits.registryWrites, inFlight.payloadBytes < Limits.registryPayloadBytes,
            let id = waiting.popFirst()
        {
            guard let record = committedRecord(of: id) else { continue }
            guard record.spec.kind != .workflow || areWorkflowStepsIndexed(for: id) else {
                incompleteWorkflows.append(id)
                continue
            }
            countWrite(payloadBytes: record.spec.payloadByteCount, sign: 1)
            writeOutcome(of: record, clusterID: cluster)
        }
    }

    private func countWrite(payloadBytes: Int, sign: Int) {
        inFlight.count += sign
        inFlight.payloadBytes += sign * payloadBytes
    }

    private func writeOutcome(of record: TaskRecord, clusterID cluster: ClusterID) {
        if record.spec.payloadReference != nil {
            let write = node.scheduler.bind { [self] (loaded: TaskRecord?) in
                countWrite(payloadBytes: record.spec.payloadByteCount, sign: -1)
                guard let loaded, !isStopped else { return awaitingResult.append(record.id) }
                countWrite(payloadBytes: loaded.spec.payloadByteCount, sign: 1)
                writeOutcome(of: loaded, clusterID: cluster)
            }
            node.queue.onLoop { $0.loadPayload(of: record, write) }
        } else if record.detachedResult == nil {
            writeOutcome(of: record, largeResult: nil, clusterID: cluster)
        } else {
            fetchLargeResultAndWriteOutcome(of: record)
        }
    }

    /// Returns whether this node has indexed the steps of workflow `id`. Indexing takes a while after a failover.
    private func areWorkflowStepsIndexed(for id: TaskID) -> Bool {
        node.queue.onLoop { $0.owner.workflowRecords(forRoot: id) != nil }
    }

    /// Returns the task's record if the task has finished and its outcome is committed. Returns nil otherwise. The
    /// caller can then skip the task, because the task is queued for writing again when its outcome commits.
    private func committedRecord(of id: TaskID) -> TaskRecord? {
        node.queue.onLoop { queue in
            guard let record = queue.owner.task(id), record.status.isFinal else { return nil }
            return queue.owner.isVisible(record) ? record : nil
        }
    }

    /// Fetches a large result from the nodes that store it, and then writes the task's outcome. The document in the
    /// registry must contain the whole result.
    private func fetchLargeResultAndWriteOutcome(of record: TaskRecord) {
        let client = node.largeResults
        let write = node.scheduler.bind { self.writeOutcome(of: record, withFetchedResult: $0) }
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            guard let (id, detached) = record.detachedResult else { return }
            let loaded = await client.loadLargeResult(id, location: detached)
            node.scheduler.execute { write(loaded) }
        }
    }

    private func writeOutcome(of record: TaskRecord, withFetchedResult loaded: LoadedResult) {
        guard let cluster, !isStopped else { return countWrite(payloadBytes: record.spec.payloadByteCount, sign: -1) }
        switch loaded {
        case .available(let result): writeOutcome(of: record, largeResult: result, clusterID: cluster)
        case .lost:
            node.logger.error(
                "a result is lost, because every disk that stored it is gone", metadata: ["task": "\(record.id)"])
            writeOutcome(of: record, largeResult: nil, clusterID: cluster)
        case .unreachable:
            countWrite(payloadBytes: record.spec.payloadByteCount, sign: -1)
            // Retry later, because the node that stores the result may come back.
            awaitingResult.append(record.id)
        }
    }

    private func writeOutcome(of record: TaskRecord, largeResult: [UInt8]?, clusterID cluster: ClusterID) {
        let (id, token, payloadBytes) = (record.id, record.resultToken, record.spec.payloadByteCount)
        // The result's TTL counts from the time when the task finished, so subtract the time that has passed since
        // then. A late write, or a write that is repeated after a failover, then does not extend the TTL.
        let now = node.queue.onLoop { $0.maintenance.wallClock }
        let age = max(0, record.finishedAt.map { (now - $0).milliseconds } ?? 0)
        let ttl = Duration.milliseconds(max(1, Int64(clamping: record.spec.resultTTL) - age))
        let isCompact = node.usesCurrentFormats
        let document = encodeDocument(of: record, largeResult: largeResult, in: cluster, isCompact: isCompact)
        let stored = StoredResult(id: id, token: token, document: document, ttl: ttl, isForPreviousRelease: !isCompact)
        let storedBytes = document.count + (isCompact ? Limits.registryOverhead : Limits.previousRegistryOverhead)
        node.registry.writeResult(stored) { [self] outcome in
            if case .success(.written) = outcome {
                memoryEstimate.recordWrite(byteCount: storedBytes, ttl: ttl, at: node.now)
            }
            countWrite(payloadBytes: payloadBytes, sign: -1)
            finishOrRequeueWrite(of: id, token: token, result: outcome)
        }
    }

    private func finishOrRequeueWrite(of id: TaskID, token: FencingToken, result: Result<WriteOutcome, RegistryError>) {
        node.registryActor.onLoop { $0.recordWriteResult(of: .result, result: result.map { _ in true }) }
        switch result {
        case .success:
            if written.isEmpty { node.scheduler.executeLater { [self] in reportWrittenOutcomes() } }
            written.append((id, token))
        case .failure(let error):
            waiting.requeue([id])
            switch error {
            case .refused, .overloaded, .unsupported:
                // The registry is reachable but full, read-only or overloaded, so wait for the next maintenance run.
                return
            case .unavailable, .timedOut, .disconnected, .malformed, .stopped:
                break
            }
        }
        scheduleWrite()
    }

    private func reportWrittenOutcomes() {
        let outcomes = written
        written.removeAll()
        node.queue.onLoop { $0.markOutcomesStoredInRegistry(outcomes) }
    }

    private func encodeDocument(of record: TaskRecord, largeResult: [UInt8]?, in cluster: ClusterID, isCompact: Bool)
        -> [UInt8]
    {
        guard record.spec.kind == .workflow, let workflow = node.queue.onLoop({ $0.snapshot(ofWorkflow: record.id) })
        else {
            let outcome = CompactOutcome(
                record, largeResult: largeResult, cluster: cluster, owner: node.name, view: node.view)
            return isCompact ? outcome.encoded : outcome.jsonDocument
        }
        let document = WorkflowDocument(workflow)
        let complete = CompactOutcome.json(of: document, in: cluster, reserving: 4096)
        return complete.count > Limits.registryDocumentBytes
            ? CompactOutcome.json(of: document.withoutEdges, in: cluster, reserving: 4096) : complete
    }
}

extension Limits {
    /// The number of queued outcomes that triggers a write to the registry without waiting for `outcomeBatchDelay`.
    static let outcomeBatchSize = 64
    static let outcomeBatchDelay = Duration.milliseconds(20)
    /// The length from which `OutcomeQueue` removes the IDs of evicted outcomes.
    static let queuedOutcomeIDs = 100_000
    /// The maximum number of outcome writes in flight.
    static let registryWrites = 256
    /// The total size of the payloads in flight at which further writes wait.
    static let registryPayloadBytes = 8 << 20
}
