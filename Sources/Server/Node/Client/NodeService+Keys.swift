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
    private final class Matter: Sendable {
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
        let matter: Matter
        /// Under which it was sent, and to which ledger.
        var sent: (ids: [TaskID], ledger: LedgerID)?
        /// It may have been accepted under these ids.
        var isAgain = false
        /// It may have been accepted, under these ids or others.
        var isLost = false

        var position: Int { matter.position }
        var spec: TaskSpec { matter.spec }
        var shard: KeyShard { matter.shard }
        var workflow: WorkflowDraft? { matter.workflow }
        /// How many ids it takes.
        var count: Int { (workflow?.steps.count ?? 0) + 1 }
        var cost: Int { (workflow?.cost ?? spec.cost) + 128 }
        var specs: [TaskSpec] { sent.flatMap { workflow?.specs(ids: $0.ids) } ?? [spec] }
    }

    private enum Answer: Sendable {
        case outcomes([SubmissionOutcome])
        /// Nothing was accepted: the home is asked again, or the next one.
        case tryAgain(String)
        /// Nobody knows.
        case lost(String)
    }

    /// In the order of the specs, each of which has a key.
    func submitKeyed(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        await decide(
            specs.enumerated().compactMap { position, spec in
                spec.homeShard.map { Item(matter: Matter(position: position, spec: spec, shard: $0)) }
            }
        ).map(\.outcome)
    }

    /// A workflow that has a key.
    func submitKeyed(_ workflow: WorkflowDraft) async -> WorkflowSubmission {
        let root = workflow.specs(ids: Array(repeating: TaskID(high: 0, low: 0), count: workflow.steps.count + 1))[0]
        guard let shard = root.homeShard,
            let decided = await decide(
                [Item(matter: Matter(position: 0, spec: root, shard: shard, workflow: workflow))]
            ).first
        else { return .refused(.unavailable("the workflow could not be routed to a node; try again"), step: nil) }
        switch decided.outcome {
        case .refused(let refusal): return .refused(refusal, step: nil)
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
    private func decide(_ items: [Item]) async -> [(outcome: SubmissionOutcome, ids: [TaskID])] {
        let deadline = node.now + Limits.keyPatience
        var outcomes: [(outcome: SubmissionOutcome, ids: [TaskID])?] = Array(repeating: nil, count: items.count)
        var waiting = items
        func settle(_ item: Item, _ outcome: SubmissionOutcome) {
            outcomes[item.position] = (settled(item, outcome), item.sent?.ids ?? [])
        }
        var reason = "the task's idempotency, ordering or deduplication key is moving to another node"
        while !waiting.isEmpty {
            guard let view = node.view else {
                reason = await unreadiness() ?? reason
                break
            }
            var next: [Item] = []
            var batches: [LedgerID: [[Item]]] = [:]
            for (ledger, items) in groups(waiting, view) {
                guard view.ledger(ledger) != nil else {
                    next += items
                    continue
                }
                var sent: [Item] = []
                let fresh = items.lazy.filter { $0.sent?.ledger != ledger }.reduce(0) { $0 + $1.count }
                var ids = await actors.queue.idsFor(ledger, count: fresh)[...]
                for var item in items {
                    if let before = item.sent, before.ledger != ledger, item.isAgain, item.spec.idempotency == nil {
                        settle(item, .refused(.unconfirmed(before.ids[0])))
                        continue
                    }
                    if item.sent?.ledger != ledger {
                        guard ids.count >= item.count else { continue }
                        item.sent = (Array(ids.prefix(item.count)), ledger)
                        ids.removeFirst(item.count)
                        item.isAgain = false
                    }
                    sent.append(item)
                }
                if !sent.isEmpty { batches[ledger, default: []].append(sent) }
            }
            for (sent, answer) in await ask(batches, view) {
                switch answer {
                case .outcomes(let decided):
                    for (item, outcome) in zip(sent, decided) { settle(item, outcome) }
                case .tryAgain(let why):
                    reason = why
                    next += sent
                case .lost(let why):
                    reason = why
                    next += sent.map { item in
                        var item = item
                        item.isAgain = true
                        item.isLost = true
                        return item
                    }
                }
            }
            // Tasks with the same ordering key keep their order.
            next.sort { $0.position < $1.position }
            waiting = next
            guard !waiting.isEmpty, node.now < deadline, !Task.isCancelled else { break }
            await sleep(Limits.keyPause)
        }
        for item in waiting { settle(item, .refused(.unavailable("\(reason); try again"))) }
        return outcomes.map { $0 ?? (.refused(.unavailable("the task could not be routed to a node; try again")), []) }
    }

    /// Of what may have been accepted before nobody may say that nothing was.
    private func settled(_ item: Item, _ outcome: SubmissionOutcome) -> SubmissionOutcome {
        guard item.isLost, case .refused(let refusal) = outcome else { return outcome }
        switch refusal {
        case .keyConflict, .keyPending, .unconfirmed: return outcome
        case .full, .keysFull, .queueFull, .diskFull, .unavailable, .unknownTaskType, .unknownNestedType,
            .unknownParents,
            .callbackUnsigned, .late, .olderMember:
            guard item.spec.idempotency == nil, let id = item.sent?.ids.first else { return .refused(.keyPending) }
            return .refused(.unconfirmed(id))
        }
    }

    /// By the ledger that each shard belongs to, no more of them together than fit a message.
    private func groups(_ items: [Item], _ view: View) -> [(LedgerID, [Item])] {
        var groups: [(ledger: LedgerID, items: [Item], cost: Int)] = []
        for item in items {
            let ledger = view.shards[Int(item.shard.rawValue)]
            let cost = item.cost
            if item.workflow == nil,
                let index = groups.lastIndex(where: { $0.ledger == ledger && $0.items[0].workflow == nil }),
                groups[index].cost + cost < Limits.keyedBytes, groups[index].items.count < Limits.keyedTasks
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
    private func ask(_ batches: [LedgerID: [[Item]]], _ view: View) async -> [(sent: [Item], answer: Answer)] {
        await withTaskGroup(of: [([Item], Answer)].self) { group in
            for (ledger, batches) in batches.sorted(by: { $0.key < $1.key }) {
                guard let home = view.ledger(ledger) else { continue }
                let isOrdered = { (batch: [Item]) in batch.contains { $0.spec.orderingKey != nil } }
                for batch in batches where !isOrdered(batch) {
                    group.addTask { [self] in [(batch, await ask(home, batch, view))] }
                }
                let ordered = batches.filter(isOrdered)
                if !ordered.isEmpty { group.addTask { [self] in await askInOrder(home, ordered, view) } }
            }
            return await group.reduce(into: []) { $0 += $1 }
        }
    }

    private func askInOrder(
        _ home: LedgerAssignment, _ batches: [[Item]], _ view: View
    ) async -> [([Item], Answer)] {
        var answers: [([Item], Answer)] = []
        var undecided: String?
        for batch in batches {
            let answer = if let undecided { Answer.tryAgain(undecided) } else { await ask(home, batch, view) }
            if case .tryAgain(let why) = answer { undecided = why }
            if case .lost(let why) = answer { undecided = why }
            answers.append((batch, answer))
        }
        return answers
    }

    private func ask(_ home: LedgerAssignment, _ items: [Item], _ view: View) async -> Answer {
        let name = home.primary.name
        let request = KeyedRequest(
            home: home.id, ids: items.flatMap { $0.sent?.ids ?? [] },
            isAgain: items.flatMap { Array(repeating: $0.isAgain, count: $0.count) }, specs: items.flatMap(\.specs))
        guard name == node.name || isAvailable(home, view) && node.peers[name] != nil else {
            return .tryAgain("\(name), which owns the task's idempotency, ordering or deduplication key, is down")
        }
        let reply: KeyedReply
        switch await node.call(.keyed, request, at: name, within: Limits.keyReply) {
        case .success(let answer): reply = answer
        case .failure(let error):
            let reason =
                "cannot reach \(name), which owns the task's idempotency, ordering or deduplication key (\(error.sentence))"
            return error.mayHaveArrived ? .lost(reason) : .tryAgain(reason)
        }
        switch reply {
        case .decided(let decisions, let holders) where decisions.count == items.count:
            return .outcomes(zip(items, decisions).map { outcome(of: $1, about: $0.spec, name, holders, view) })
        case .decided:
            return .lost(
                "\(name), which owns the task's idempotency, ordering or deduplication key, could not confirm the submission"
            )
        case .notHome, .moving:
            return .tryAgain("the task's idempotency, ordering or deduplication key is moving to another node")
        case .unavailable:
            return .tryAgain(
                "\(name), which owns the task's idempotency, ordering or deduplication key, is not accepting tasks right now"
            )
        case .full(let seconds): return .outcomes(items.map { _ in .refused(.full(retryAfter: Self.wait(seconds))) })
        case .keysFull(let seconds):
            return .outcomes(items.map { _ in .refused(.keysFull(name, retryAfter: Self.wait(seconds))) })
        case .diskFull(let folder):
            return .outcomes(items.map { _ in .refused(.diskFull([FullDisk(node: name, folder: folder)])) })
        }
    }

    private static func wait(_ seconds: UInt32) -> Int { Int(min(max(seconds, 1), UInt32(Limits.retryAfterSeconds))) }

    private func outcome(
        of decision: KeyedDecision, about spec: TaskSpec, _ home: NodeName, _ holders: [NodeName], _ view: View
    ) -> SubmissionOutcome {
        let copies = Int(view.settings.copies)
        switch decision {
        case .conflict(let id): return .refused(.keyConflict(id))
        case .unknown(let id): return .refused(.unconfirmed(id))
        case .queueFull: return .refused(queueFull(spec.queue))
        case .late: return .refused(.late)
        case .accepted(let id), .repeated(let id), .takenIn(let id):
            var task = AcceptedTask(
                id: id, status: decision == .repeated(id) ? .pending : spec.statusAtFirst, owner: home,
                durability: copies <= 1 ? .local : holders.count >= copies ? .replicated : .degraded,
                holders: holders, createdAt: id.createdAt, isRepeated: decision == .repeated(id))
            task.isTakenIn = decision == .takenIn(id)
            return .accepted(task)
        }
    }
}

extension Limits {
    /// How long a submission with a key looks for the key's home.
    static let keyPatience = Duration.seconds(5)
    /// How long one home is waited for.
    static let keyReply = Duration.seconds(2)
    /// Between two looks.
    static let keyPause = Duration.milliseconds(50)
    /// Tasks of one message to a home, which decides about all of them in one step.
    static let keyedTasks = 500
    static let keyedBytes = 2 << 20
}
