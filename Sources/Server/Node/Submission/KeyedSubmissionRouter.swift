import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Routes each task that has an idempotency or ordering key to the node that owns the key. That node, called the key's
/// home, is the only node that may accept the task.
///
/// If the home changes or dies, the submission is retried at the new home, which knows everything that the previous
/// home committed. A request that got no response may have been accepted, so resending it could create a duplicate.
/// Such a request is resent only in two safe cases: the task has an idempotency key, or the request goes to the same
/// ledger as before, which recognizes the task's ID.
///
/// A workflow with a key is routed in the same way, as a single unit.
struct KeyedSubmissionRouter: Sendable {
    let node: NodeContext
    /// The settings from which the caller took the scopes of the idempotency keys, if any depend on them. The router gives
    /// up on a task whose scope has changed since.
    var scopes: ClusterSettings?

    /// One task or workflow that has a key. This is a class because submissions are copied while they are sorted into
    /// batches.
    private final class KeyedSubmission: Sendable {
        let position: Int
        /// The spec of the task, or of the workflow's root task.
        let spec: TaskSpec
        let shard: KeyShard
        let workflow: WorkflowDraft?

        init(position: Int, spec: TaskSpec, shard: KeyShard, workflow: WorkflowDraft? = nil) {
            self.position = position
            self.spec = spec
            self.shard = shard
            self.workflow = workflow
        }
    }

    private struct Item: Sendable {
        let submission: KeyedSubmission
        /// The task IDs and the target ledger of the last request for this submission. Nil until the submission is
        /// first sent.
        var sent: (ids: [TaskID], ledger: LedgerID)?
        /// Whether the submission may already have been accepted under the IDs in `sent`.
        var isResend = false
        /// Whether any earlier request for the submission may have been accepted, including a request with other task
        /// IDs.
        var mayBeAccepted = false

        var position: Int { submission.position }
        var spec: TaskSpec { submission.spec }
        var shard: KeyShard { submission.shard }
        var workflow: WorkflowDraft? { submission.workflow }
        /// The number of task IDs that the submission needs: one for a task, plus one per step for a workflow.
        var count: Int { (workflow?.steps.count ?? 0) + 1 }
        var cost: Int { (workflow?.cost ?? spec.cost) + 128 }
    }

    private enum BatchResponse: Sendable {
        case outcomes([SubmissionOutcome])
        /// No task was accepted, for the given reason, so the batch is safe to resend.
        case tryAgain(String)
        /// Whether the batch was accepted is unknown, for the given reason.
        case unconfirmed(String)
    }

    /// Submits tasks that all have a key, and returns their outcomes in the same order.
    func submitKeyed(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        await submitToKeyOwners(
            specs.enumerated().compactMap { position, spec in
                spec.homeShard.map { Item(submission: KeyedSubmission(position: position, spec: spec, shard: $0)) }
            }
        ).map(\.outcome)
    }

    /// Submits a workflow that has an idempotency key.
    func submitKeyed(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        let root = workflow.rootAndStepSpecs(
            ids: Array(repeating: TaskID(high: 0, low: 0), count: workflow.steps.count + 1))[0]
        guard let shard = root.homeShard,
            let decided = await submitToKeyOwners(
                [Item(submission: KeyedSubmission(position: 0, spec: root, shard: shard, workflow: workflow))]
            ).first
        else { return .rejected(.unavailable("the workflow could not be routed to a node; try again"), step: nil) }
        switch decided.outcome {
        case .rejected(let rejection): return .rejected(rejection, step: nil)
        case .accepted(let task) where task.isRepeated && decided.ids.first != task.id: return .repeated(task.id)
        case .accepted(let task):
            return .accepted(
                decided.ids.map { id in
                    var part = task
                    part.id = id
                    part.isRepeated = false
                    return part
                })
        }
    }

    /// Sends each submission to the node that owns its key, and retries for up to `Limits.keyRoutingTimeout`. Returns
    /// the outcomes in submission order, each with the task IDs of the last request.
    private func submitToKeyOwners(_ items: [Item]) async -> [(outcome: SubmissionOutcome, ids: [TaskID])] {
        let deadline = node.now + Limits.keyRoutingTimeout
        var outcomes: [(outcome: SubmissionOutcome, ids: [TaskID])?] = Array(repeating: nil, count: items.count)
        var waiting = items
        func recordOutcome(_ pendingSubmission: Item, _ outcome: SubmissionOutcome) {
            outcomes[pendingSubmission.position] = (
                finalOutcome(of: pendingSubmission, givenLatestOutcome: outcome), pendingSubmission.sent?.ids ?? []
            )
        }
        var reason = "the task's idempotency, ordering or deduplication key is moving to another node"
        while !waiting.isEmpty {
            guard let view = node.view else {
                reason = await node.healthService.notReadyReason() ?? reason
                break
            }
            var next: [Item] = []
            var batches: [LedgerID: [[Item]]] = [:]
            for (ledger, items) in batchesByLedger(of: waiting, in: view) {
                guard view.ledger(ledger) != nil else {
                    next += items
                    continue
                }
                var sent: [Item] = []
                let fresh = items.lazy.filter { $0.sent?.ledger != ledger }.reduce(0) { $0 + $1.count }
                var ids = await node.queue.makeTaskIDs(for: ledger, count: fresh)[...]
                for var pendingSubmission in items {
                    if let before = pendingSubmission.sent, before.ledger != ledger, pendingSubmission.isResend,
                        pendingSubmission.spec.idempotency == nil
                    {
                        recordOutcome(pendingSubmission, .rejected(.unconfirmed(before.ids[0])))
                        continue
                    }
                    if pendingSubmission.sent?.ledger != ledger {
                        guard ids.count >= pendingSubmission.count else { continue }
                        pendingSubmission.sent = (Array(ids.prefix(pendingSubmission.count)), ledger)
                        ids.removeFirst(pendingSubmission.count)
                        pendingSubmission.isResend = false
                    }
                    sent.append(pendingSubmission)
                }
                if !sent.isEmpty { batches[ledger, default: []].append(sent) }
            }
            for (sent, response) in await sendBatches(batches, in: view) {
                switch response {
                case .outcomes(let decided):
                    for (pendingSubmission, outcome) in zip(sent, decided) { recordOutcome(pendingSubmission, outcome) }
                case .tryAgain(let why):
                    reason = why
                    next += sent
                case .unconfirmed(let why):
                    reason = why
                    next += sent.map { pendingSubmission in
                        var pendingSubmission = pendingSubmission
                        pendingSubmission.isResend = true
                        pendingSubmission.mayBeAccepted = true
                        return pendingSubmission
                    }
                }
            }
            // Restore the original submission order before retrying, so that tasks with the same ordering key stay in
            // order.
            next.sort { $0.position < $1.position }
            waiting = next
            guard !waiting.isEmpty, node.now < deadline, !Task.isCancelled else { break }
            waiting.removeAll { item in
                guard let scopes, node.hasIdempotencyScopeChanged(of: item.spec, since: scopes) else { return false }
                recordOutcome(item, .rejected(.unavailable("\(reason); try again")))
                return true
            }
            // A stalled or isolated node would not learn where the key has moved.
            if let fault = await node.queue.faultReason {
                reason = fault
                break
            }
            await node.scheduler.sleep(for: Limits.keyRetryDelay)
        }
        for pendingSubmission in waiting {
            recordOutcome(pendingSubmission, .rejected(.unavailable("\(reason); try again")))
        }
        return outcomes.map { $0 ?? (.rejected(.unavailable("the task could not be routed to a node; try again")), []) }
    }

    /// Returns the outcome to report to the client. If an earlier request for the submission may have been accepted, a
    /// definite rejection is replaced by an "outcome unknown" rejection.
    private func finalOutcome(of pendingSubmission: Item, givenLatestOutcome outcome: SubmissionOutcome)
        -> SubmissionOutcome
    {
        guard pendingSubmission.mayBeAccepted, case .rejected(let rejection) = outcome else { return outcome }
        switch rejection {
        case .keyConflict, .keyPending, .unconfirmed: return outcome
        case .full, .keysFull, .queueFull, .diskFull, .unavailable, .unknownTaskType, .unknownNestedType,
            .unknownParents,
            .callbackUnsigned, .late, .keyDeadlock:
            guard pendingSubmission.spec.idempotency == nil, let id = pendingSubmission.sent?.ids.first else {
                return .rejected(.keyPending)
            }
            return .rejected(.unconfirmed(id))
        }
    }

    /// Groups submissions by the ledger that owns their key, in batches that each fit in one message.
    private func batchesByLedger(of items: [Item], in view: View) -> [(LedgerID, [Item])] {
        var groups: [(ledger: LedgerID, items: [Item], cost: Int)] = []
        for pendingSubmission in items {
            let ledger = view.shards[pendingSubmission.shard.rawValue]
            let cost = pendingSubmission.cost
            if pendingSubmission.workflow == nil,
                let index = groups.lastIndex(where: { $0.ledger == ledger && $0.items[0].workflow == nil }),
                groups[index].cost + cost < Limits.keyedBatchBytes, groups[index].items.count < Limits.keyedBatchTasks
            {
                groups[index].items.append(pendingSubmission)
                groups[index].cost += cost
            } else {
                groups.append((ledger, [pendingSubmission], cost))
            }
        }
        return groups.map { ($0.ledger, $0.items) }
    }

    /// Sends the batches concurrently and returns their responses. Batches with ordering keys go to each ledger one at
    /// a time, and after one of them fails, the later ones for that ledger are not sent.
    private func sendBatches(_ batches: [LedgerID: [[Item]]], in view: View) async -> [(
        sent: [Item], response: BatchResponse
    )] {
        // Most requests have one task, for which a task group would cost more than the routing itself.
        if batches.count == 1, let (ledger, batches) = batches.first, batches.count == 1, let home = view.ledger(ledger)
        {
            return await sendBatchesInOrder(to: home, batches: batches, in: view)
        }
        return await withTaskGroup(of: [([Item], BatchResponse)].self) { group in
            for (ledger, batches) in batches.indexSorted(by: { $0.key < $1.key }) {
                guard let home = view.ledger(ledger) else { continue }
                let isOrdered = { (batch: [Item]) in batch.contains { $0.spec.orderingKey != nil } }
                for batch in batches where !isOrdered(batch) {
                    group.addTask { [self] in [(batch, await sendBatch(to: home, submissions: batch, in: view))] }
                }
                let ordered = batches.filter(isOrdered)
                if !ordered.isEmpty {
                    group.addTask { [self] in await sendBatchesInOrder(to: home, batches: ordered, in: view) }
                }
            }
            return await group.reduce(into: []) { $0 += $1 }
        }
    }

    private func sendBatchesInOrder(
        to home: LedgerAssignment, batches: [[Item]], in view: View
    ) async -> [([Item], BatchResponse)] {
        var responses: [([Item], BatchResponse)] = []
        var undecided: String?
        for batch in batches {
            let response =
                if let undecided { BatchResponse.tryAgain(undecided) } else {
                    await sendBatch(to: home, submissions: batch, in: view)
                }
            if case .tryAgain(let why) = response { undecided = why }
            if case .unconfirmed(let why) = response { undecided = why }
            responses.append((batch, response))
        }
        return responses
    }

    private func sendBatch(to home: LedgerAssignment, submissions items: [Item], in view: View) async -> BatchResponse {
        let name = home.primary.name
        var request = KeyedRequest(home: home.id, ids: [], isResend: [], specs: [])
        for item in items {
            let ids = item.sent?.ids ?? []
            request.ids += ids
            request.isResend += repeatElement(item.isResend, count: item.count)
            if let workflow = item.workflow {
                request.specs += workflow.rootAndStepSpecs(ids: ids)
            } else {
                request.specs.append(item.spec)
            }
        }
        request.scopeVersion = scopes?.idempotencyScopeVersion(of: request.specs)
        guard name == node.name || home.isAvailable(in: view) && node.links.peers[name] != nil else {
            return .tryAgain("\(name), which owns the task's idempotency, ordering or deduplication key, is down")
        }
        guard node.links.canSendLargeMessages else { return .tryAgain("the links of \(node.name) drop large packets") }
        let reply: KeyedReply
        switch await node.rpc.call(.submitKeyed, request, at: name, within: Limits.keyRequestTimeout) {
        case .success(let response): reply = response
        case .failure(let error):
            let reason =
                "cannot reach \(name), which owns the task's idempotency, ordering or deduplication key (\(error.explanation))"
            return error.mayHaveArrived ? .unconfirmed(reason) : .tryAgain(reason)
        }
        switch reply {
        case .decided(let decisions, let holders) where decisions.count == items.count:
            return .outcomes(
                zip(items, decisions).map {
                    submissionOutcome(of: $1, for: $0.spec, owner: name, replicaNodes: holders, in: view)
                })
        case .decided:
            return .unconfirmed(
                "\(name), which owns the task's idempotency, ordering or deduplication key, could not confirm the submission"
            )
        case .notHome, .moving:
            return .tryAgain("the task's idempotency, ordering or deduplication key is moving to another node")
        case .unavailable:
            return .tryAgain(
                "\(name), which owns the task's idempotency, ordering or deduplication key, is not accepting tasks right now"
            )
        case .full(let seconds):
            return .outcomes(items.map { _ in .rejected(.full(retryAfter: Self.clampedRetryAfter(seconds: seconds))) })
        case .keysFull(let seconds):
            return .outcomes(
                items.map { _ in .rejected(.keysFull(name, retryAfter: Self.clampedRetryAfter(seconds: seconds))) })
        case .diskFull(let directory):
            return .outcomes(items.map { _ in .rejected(.diskFull([FullDisk(node: name, directory: directory)])) })
        }
    }

    private static func clampedRetryAfter(seconds: UInt32) -> Int {
        Int(min(max(seconds, 1), UInt32(Limits.retryAfterSeconds)))
    }

    private func submissionOutcome(
        of decision: KeyedDecision, for spec: TaskSpec, owner home: NodeName, replicaNodes holders: [NodeName],
        in view: View
    ) -> SubmissionOutcome {
        let copies = Int(view.settings.copies)
        switch decision {
        case .conflict(let id): return .rejected(.keyConflict(id))
        case .unknown(let id): return .rejected(.unconfirmed(id))
        case .queueFull: return .rejected(.queueFull(spec.queue, in: node.settings))
        case .late: return .rejected(.late)
        case .accepted(let id), .repeated(let id), .coalesced(let id):
            var task = AcceptedTask(
                id: id, status: decision == .repeated(id) ? .pending : spec.initialStatus, owner: home,
                durability: copies <= 1 ? .local : holders.count >= copies ? .replicated : .degraded,
                holders: holders, createdAt: id.createdAt, isRepeated: decision == .repeated(id))
            task.isCoalesced = decision == .coalesced(id)
            return .accepted(task)
        }
    }
}

extension Limits {
    /// How long the submission of a task with a key is retried while the node that owns the key is unavailable.
    static let keyRoutingTimeout = Duration.seconds(5)
    /// The timeout of one request to the node that owns a task's key.
    static let keyRequestTimeout = Duration.seconds(2)
    /// The delay between two attempts to reach the node that owns a task's key.
    static let keyRetryDelay = Duration.milliseconds(50)
    /// The maximum number of tasks in one request to the node that owns their keys. That node processes the whole
    /// request without yielding to its event loop.
    static let keyedBatchTasks = 500
    static let keyedBatchBytes = 2 << 20
}
