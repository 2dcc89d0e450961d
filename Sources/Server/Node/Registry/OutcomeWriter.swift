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
    private var isGathering = false
    private var waiting: OutcomeQueue
    private(set) var underWay = 0
    /// Workflows whose steps are not known yet: tried again at the next look.
    private var unfinished: [TaskID] = []
    /// Those whose results are kept by nodes that could not be asked: tried again as well.
    private var away: [TaskID] = []
    private var written: [(id: TaskID, token: Token)] = []
    private(set) var need = RegistryNeed()

    init(_ node: NodeContext) {
        self.node = node
        waiting = OutcomeQueue(limit: node.configuration.retention.unwrittenOutcomes)
    }

    func stop() { isStopped = true }

    /// Results that cannot be had do not count.
    var hasMore: Bool { !waiting.isEmpty || !unfinished.isEmpty }

    func retry() {
        waiting.putBack(unfinished + away)
        (unfinished, away) = ([], [])
        write()
    }

    func ended(_ record: TaskRecord) {
        guard node.registry.storesResults else { return }
        waiting.append(record.id) { id in node.colleagues.queue.onLoop { $0.owner.task(id) != nil } }
        writeSoon()
    }

    /// Nobody waits for the registry, so the outcomes of a moment travel together: each write wakes it, and then this node.
    private func writeSoon() {
        guard waiting.count < Limits.gatheredOutcomes else { return write() }
        guard !waiting.isEmpty, !isGathering else { return }
        isGathering = true
        _ = node.scheduler.schedule(after: Limits.gatheringTime) { [self] in
            isGathering = false
            write()
        }
    }

    func write() {
        guard node.registry.isConnected, !isStopped, let cluster else { return }
        while underWay < Limits.registryWrites, let id = waiting.popFirst() {
            guard isWhole(id) else {
                unfinished.append(id)
                continue
            }
            guard let record = end(of: id) else { continue }
            underWay += 1
            if record.detachedResult == nil { write(record, record.result, cluster) } else { fetch(record) }
        }
    }

    /// Whether the steps are known, if it is a workflow: after a takeover that takes a while.
    private func isWhole(_ id: TaskID) -> Bool {
        node.colleagues.queue.onLoop { queue in
            queue.owner.task(id)?.spec.isWorkflow != true || queue.owner.workflow(id) != nil
        }
    }

    /// Of the latest run, if it is committed. If not, it comes by itself once it is.
    private func end(of id: TaskID) -> TaskRecord? {
        node.colleagues.queue.onLoop { queue in
            guard let record = queue.owner.task(id), record.status.isFinal else { return nil }
            return queue.owner.isTellable(record) ? record : nil
        }
    }

    /// The registry is given the whole document, also if the result is kept elsewhere.
    private func fetch(_ record: TaskRecord) {
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            guard let (id, detached) = record.detachedResult else { return }
            let loaded = await service.load(id, detached)
            node.scheduler.execute { self.fetched(record, loaded) }
        }
    }

    private func fetched(_ record: TaskRecord, _ loaded: LoadedResult) {
        guard let cluster, !isStopped else { return underWay -= 1 }
        switch loaded {
        case .here(let result): write(record, .inline(result), cluster)
        case .lost:
            node.logger.error(
                "a result is lost, because every disk that stored it is gone", metadata: ["task": "\(record.id)"])
            write(record, nil, cluster)
        case .away:
            underWay -= 1
            // The node that keeps it may come back.
            away.append(record.id)
        }
    }

    private func write(_ record: TaskRecord, _ result: TaskResult?, _ cluster: ClusterID) {
        let (id, token) = (record.id, record.resultToken)
        // The lifetime counts from the task's end, also when the write is late or repeated after a failover.
        let now = node.colleagues.queue.onLoop { $0.wallClock }
        let age = max(0, record.finishedAt.map { (now - $0).milliseconds } ?? 0)
        let stored = StoredResult(
            id: id, token: token, document: document(record, result, cluster),
            ttl: .milliseconds(max(1, Int64(clamping: record.spec.resultTTL) - age)))
        node.registry.writeResult(stored) { [self] outcome in
            if case .success(.written) = outcome {
                need.note(stored.document.count, for: stored.ttl, at: node.now)
            }
            wrote(id, token, outcome)
        }
    }

    private func wrote(_ id: TaskID, _ token: Token, _ result: Result<WriteOutcome, RegistryError>) {
        underWay -= 1
        node.colleagues.registry.onLoop { $0.answered(.result, result.map { _ in true }) }
        switch result {
        case .success:
            if written.isEmpty { node.scheduler.execute { [self] in tellWritten() } }
            written.append((id, token))
        case .failure(let error):
            waiting.putBack([id])
            switch error {
            case .refused, .overloaded, .unsupported:
                // It is there and does not want more: full, read-only, or too busy. Not again before the next look.
                return
            case .unavailable, .timedOut, .disconnected, .malformed, .stopped:
                break
            }
        }
        writeSoon()
    }

    private func tellWritten() {
        let outcomes = written
        written.removeAll()
        node.colleagues.queue.onLoop { $0.archived(outcomes) }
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
            snapshot.loseResult()
        }
        guard record.spec.isWorkflow,
            let workflow = node.colleagues.queue.onLoop({ $0.snapshot(ofWorkflow: record.id) })
        else {
            let size = 1024 + record.cost + (result?.byteCount ?? 0)
            let whole = head(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot), reserving: size).dropFirst()
            guard whole.count > Limits.registryDocumentBytes else { return whole }
            // The result is what it is kept for. An earlier version took payloads that leave no room for it.
            snapshot.spec.payload = Array("null".utf8)
            return head(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot)).dropFirst()
        }
        let document = WorkflowDocument(workflow)
        let whole = head(cluster) + JSONWriter.bytes(of: document, reserving: 4096).dropFirst()
        return whole.count > Limits.registryDocumentBytes
            ? head(cluster) + JSONWriter.bytes(of: document.withoutEdges).dropFirst() : whole
    }

    private func head(_ cluster: ClusterID) -> [UInt8] { Array("{\"cluster\":\"\(cluster)\",".utf8) }
}

extension Limits {
    /// Outcomes that are written together, and how long the first of them waits for the others.
    static let gatheredOutcomes = 64
    static let gatheringTime = Duration.milliseconds(20)
    /// Results on their way to the registry at a time.
    static let registryWrites = 256
}
