import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Tasks with an idempotency or ordering key go to the home of the key, which alone may accept them.
///
/// If the home changes, or dies, the next one is asked, for a while: it knows what the one before has committed. What was
/// sent and not answered may have been accepted, and is sent again only where that does no harm: a task with an idempotency key
/// is bound to it, and one without is known by its id to the ledger that it was sent to.
///
/// A workflow with a key goes the same way, as one thing.
extension NodeService {
    /// What is to be decided. By reference, since items are sorted into batches, and a copy of a task counts as a reference to each
    /// of its parts.
    private final class KeyedSubmission: Sendable {
        let position: Int
        /// The task's, or the workflow's own.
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
        /// Under which it was sent, and to which ledger.
        var sent: (ids: [TaskID], ledger: LedgerID)?
        /// It may have been accepted under these ids.
        var isResend = false
        /// It may have been accepted, under these ids or others.
        var mayBeAccepted = false

        var position: Int { submission.position }
        var spec: TaskSpec { submission.spec }
        var shard: KeyShard { submission.shard }
        var workflow: WorkflowDraft? { submission.workflow }
        /// How many ids it takes.
        var count: Int { (workflow?.steps.count ?? 0) + 1 }
        var cost: Int { (workflow?.cost ?? spec.cost) + 128 }
        var specs: [TaskSpec] { sent.flatMap { workflow?.specs(ids: $0.ids) } ?? [spec] }
    }

    private enum BatchResponse: Sendable {
        case outcomes([SubmissionOutcome])
        /// Nothing was accepted: the home is asked again, or the next one.
        case tryAgain(String)
        /// Nobody knows.
        case unconfirmed(String)
    }

    /// In the order of the specs, each of which has a key.
    func submitKeyed(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        await submitToKeyHomes(
            specs.enumerated().compactMap { position, spec in
                spec.homeShard.map { Item(submission: KeyedSubmission(position: position, spec: spec, shard: $0)) }
            }
        ).map(\.outcome)
    }

    /// A workflow that has a key.
    func submitKeyed(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        let root = workflow.specs(ids: Array(repeating: TaskID(high: 0, low: 0), count: workflow.steps.count + 1))[0]
        guard let shard = root.homeShard,
            let decided = await submitToKeyHomes(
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

    /// In the order of their positions, with the ids under which they were sent last.
    private func submitToKeyHomes(_ items: [Item]) async -> [(outcome: SubmissionOutcome, ids: [TaskID])] {
        let deadline = node.now + Limits.keyRoutingTimeout
        var outcomes: [(outcome: SubmissionOutcome, ids: [TaskID])?] = Array(repeating: nil, count: items.count)
        var waiting = items
        func recordOutcome(_ item: Item, _ outcome: SubmissionOutcome) {
            outcomes[item.position] = (finalOutcome(item, outcome), item.sent?.ids ?? [])
        }
        var reason = "the task's idempotency, ordering or deduplication key is moving to another node"
        while !waiting.isEmpty {
            guard let view = node.view else {
                reason = await notReadyReason() ?? reason
                break
            }
            var next: [Item] = []
            var batches: [LedgerID: [[Item]]] = [:]
            for (ledger, items) in batchesByLedger(waiting, view) {
                guard view.ledger(ledger) != nil else {
                    next += items
                    continue
                }
                var sent: [Item] = []
                let fresh = items.lazy.filter { $0.sent?.ledger != ledger }.reduce(0) { $0 + $1.count }
                var ids = await components.queue.makeIDs(for: ledger, count: fresh)[...]
                for var item in items {
                    if let before = item.sent, before.ledger != ledger, item.isResend, item.spec.idempotency == nil {
                        recordOutcome(item, .rejected(.unconfirmed(before.ids[0])))
                        continue
                    }
                    if item.sent?.ledger != ledger {
                        guard ids.count >= item.count else { continue }
                        item.sent = (Array(ids.prefix(item.count)), ledger)
                        ids.removeFirst(item.count)
                        item.isResend = false
                    }
                    sent.append(item)
                }
                if !sent.isEmpty { batches[ledger, default: []].append(sent) }
            }
            for (sent, response) in await sendBatches(batches, view) {
                switch response {
                case .outcomes(let decided):
                    for (item, outcome) in zip(sent, decided) { recordOutcome(item, outcome) }
                case .tryAgain(let why):
                    reason = why
                    next += sent
                case .unconfirmed(let why):
                    reason = why
                    next += sent.map { item in
                        var item = item
                        item.isResend = true
                        item.mayBeAccepted = true
                        return item
                    }
                }
            }
            // Tasks with the same ordering key keep their order.
            next.sort { $0.position < $1.position }
            waiting = next
            guard !waiting.isEmpty, node.now < deadline, !Task.isCancelled else { break }
            await sleep(Limits.keyRetryDelay)
        }
        for item in waiting { recordOutcome(item, .rejected(.unavailable("\(reason); try again"))) }
        return outcomes.map { $0 ?? (.rejected(.unavailable("the task could not be routed to a node; try again")), []) }
    }

    /// Of what may have been accepted before nobody may say that nothing was.
    private func finalOutcome(_ item: Item, _ outcome: SubmissionOutcome) -> SubmissionOutcome {
        guard item.mayBeAccepted, case .rejected(let rejection) = outcome else { return outcome }
        switch rejection {
        case .keyConflict, .keyPending, .unconfirmed: return outcome
        case .full, .keysFull, .queueFull, .diskFull, .unavailable, .unknownTaskType, .unknownNestedType,
            .unknownParents,
            .callbackUnsigned, .late, .olderMember:
            guard item.spec.idempotency == nil, let id = item.sent?.ids.first else { return .rejected(.keyPending) }
            return .rejected(.unconfirmed(id))
        }
    }

    /// By the ledger that each shard belongs to, no more of them together than fit a message.
    private func batchesByLedger(_ items: [Item], _ view: View) -> [(LedgerID, [Item])] {
        var groups: [(ledger: LedgerID, items: [Item], cost: Int)] = []
        for item in items {
            let ledger = view.shards[Int(item.shard.rawValue)]
            let cost = item.cost
            if item.workflow == nil,
                let index = groups.lastIndex(where: { $0.ledger == ledger && $0.items[0].workflow == nil }),
                groups[index].cost + cost < Limits.keyedBatchBytes, groups[index].items.count < Limits.keyedBatchTasks
            {
                groups[index].items.append(item)
                groups[index].cost += cost
            } else {
                groups.append((ledger, [item], cost))
            }
        }
        return groups.map { ($0.ledger, $0.items) }
    }

    /// All at the same time, but for those with ordering keys: a home gets them one batch after the other, and nothing that follows a
    /// batch which was not decided.
    private func sendBatches(_ batches: [LedgerID: [[Item]]], _ view: View) async -> [(
        sent: [Item], response: BatchResponse
    )] {
        await withTaskGroup(of: [([Item], BatchResponse)].self) { group in
            for (ledger, batches) in batches.sorted(by: { $0.key < $1.key }) {
                guard let home = view.ledger(ledger) else { continue }
                let isOrdered = { (batch: [Item]) in batch.contains { $0.spec.orderingKey != nil } }
                for batch in batches where !isOrdered(batch) {
                    group.addTask { [self] in [(batch, await sendBatch(to: home, batch, view))] }
                }
                let ordered = batches.filter(isOrdered)
                if !ordered.isEmpty { group.addTask { [self] in await sendBatchesInOrder(to: home, ordered, view) } }
            }
            return await group.reduce(into: []) { $0 += $1 }
        }
    }

    private func sendBatchesInOrder(
        to home: LedgerAssignment, _ batches: [[Item]], _ view: View
    ) async -> [([Item], BatchResponse)] {
        var responses: [([Item], BatchResponse)] = []
        var undecided: String?
        for batch in batches {
            let response =
                if let undecided { BatchResponse.tryAgain(undecided) } else { await sendBatch(to: home, batch, view) }
            if case .tryAgain(let why) = response { undecided = why }
            if case .unconfirmed(let why) = response { undecided = why }
            responses.append((batch, response))
        }
        return responses
    }

    private func sendBatch(to home: LedgerAssignment, _ items: [Item], _ view: View) async -> BatchResponse {
        let name = home.primary.name
        let request = KeyedRequest(
            home: home.id, ids: items.flatMap { $0.sent?.ids ?? [] },
            isResend: items.flatMap { Array(repeating: $0.isResend, count: $0.count) }, specs: items.flatMap(\.specs))
        guard name == node.name || isAvailable(home, view) && node.peers[name] != nil else {
            return .tryAgain("\(name), which owns the task's idempotency, ordering or deduplication key, is down")
        }
        let reply: KeyedReply
        switch await node.call(.submitKeyed, request, at: name, within: Limits.keyRequestTimeout) {
        case .success(let response): reply = response
        case .failure(let error):
            let reason =
                "cannot reach \(name), which owns the task's idempotency, ordering or deduplication key (\(error.explanation))"
            return error.mayHaveArrived ? .unconfirmed(reason) : .tryAgain(reason)
        }
        switch reply {
        case .decided(let decisions, let holders) where decisions.count == items.count:
            return .outcomes(zip(items, decisions).map { submissionOutcome(of: $1, for: $0.spec, name, holders, view) })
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
            return .outcomes(items.map { _ in .rejected(.full(retryAfter: Self.clampedRetryAfter(seconds))) })
        case .keysFull(let seconds):
            return .outcomes(items.map { _ in .rejected(.keysFull(name, retryAfter: Self.clampedRetryAfter(seconds))) })
        case .diskFull(let directory):
            return .outcomes(items.map { _ in .rejected(.diskFull([FullDisk(node: name, directory: directory)])) })
        }
    }

    private static func clampedRetryAfter(_ seconds: UInt32) -> Int {
        Int(min(max(seconds, 1), UInt32(Limits.retryAfterSeconds)))
    }

    private func submissionOutcome(
        of decision: KeyedDecision, for spec: TaskSpec, _ home: NodeName, _ holders: [NodeName], _ view: View
    ) -> SubmissionOutcome {
        let copies = Int(view.settings.copies)
        switch decision {
        case .conflict(let id): return .rejected(.keyConflict(id))
        case .unknown(let id): return .rejected(.unconfirmed(id))
        case .queueFull: return .rejected(queueFullRejection(for: spec.queue))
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
    /// How long a submission with a key looks for the key's home.
    static let keyRoutingTimeout = Duration.seconds(5)
    /// How long one home is waited for.
    static let keyRequestTimeout = Duration.seconds(2)
    /// Between two looks.
    static let keyRetryDelay = Duration.milliseconds(50)
    /// Tasks of one message to a home, which decides about all of them in one step.
    static let keyedBatchTasks = 500
    static let keyedBatchBytes = 2 << 20
}
