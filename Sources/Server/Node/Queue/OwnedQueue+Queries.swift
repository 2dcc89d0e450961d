import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import DequeModule

/// What clients and peers ask the owner.
extension OwnedQueue {
    /// Priority of the best ready task; 0 if there is none.
    var headPriority: UInt8 { owner.headPriority?.rawValue ?? 0 }

    // MARK: Submission

    func submit(_ specs: [TaskSpec]) async -> Result<[AcceptedTask], OwnerRefusal> {
        await withCheckedContinuation { continuation in
            accept(specs, ids: nil) { continuation.resume(returning: $0) }
        }
    }

    /// `done` with the accepted tasks once they are committed; with `notAnOwner` if this node ceased to be their owner.
    func accept(
        _ specs: [TaskSpec], ids: [TaskID]?, _ done: @escaping (Result<[AcceptedTask], OwnerRefusal>) -> Void
    ) {
        guard !isDraining, !owner.isPaused, hasMinimumCopies(owner.home) else { return done(.failure(.notAnOwner)) }
        // What room there is belongs to the outcomes of what runs.
        guard !node.ledgers.isFull else { return done(.failure(.diskFull)) }
        guard !node.ledgers.isCongested else {
            tellCongested()
            return done(.failure(.full))
        }
        do throws(OwnerRefusal) {
            guard specs.count <= Limits.acceptedPerTurn || specs[0].isWorkflow else {
                let made = try owner.admit(specs, microseconds: node.scheduler.microsecondsSince1970)
                batches.append(Batch(home: owner.home, specs: specs[...], ids: (ids ?? made)[...], done: done))
                return turn()
            }
            let request = commits.newRequest()
            let ids = try owner.submit(
                specs, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970)
            whenReplicated(request, in: owner.home) { isCommitted in
                done(isCommitted ? .success(self.describe(ids)) : .failure(.unconfirmed(ids)))
            }
            turn()
        } catch {
            done(.failure(error))
        }
    }

    /// Clients are told what they can do: ask again. That it is not for a lack of room is for who runs the node.
    func tellCongested() {
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .disk,
            "new tasks are rejected until the disk catches up; use a faster disk, or start the node with `--sync interval`"
        )
    }

    /// Accepts a part of a large batch. The last one's commit is that of all: they are in one ledger, one after the other.
    func acceptMore() {
        guard var batch = batches.popFirst() else { return }
        guard owner.home == batch.home, !owner.isPaused else {
            // What was accepted of it may stay, in a ledger that is another node's by now.
            owner.dismiss(batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        let part = Array(batch.specs.prefix(Limits.acceptedPerTurn))
        let ids = Array(batch.ids.prefix(part.count))
        batch.specs.removeFirst(part.count)
        batch.ids.removeFirst(part.count)
        batch.accepted += ids
        let request = commits.newRequest()
        do throws(OwnerRefusal) {
            _ = try owner.submit(
                part, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970,
                isAdmitted: true)
        } catch {
            owner.dismiss(batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        guard batch.specs.isEmpty else { return batches.prepend(batch) }
        whenReplicated(request, in: batch.home) { [batch] isCommitted in
            guard isCommitted else { return batch.done(.failure(.unconfirmed(batch.accepted))) }
            self.tell(batch, Receipts())
        }
    }

    /// Says what was accepted, a part at a time as well.
    private func tell(_ batch: Batch, _ receipts: Receipts) {
        receipts.tasks += describe(batch.accepted.dropFirst(receipts.tasks.count).prefix(Limits.acceptedPerTurn))
        guard receipts.tasks.count < batch.accepted.count else { return batch.done(.success(receipts.tasks)) }
        node.scheduler.execute { [self] in onLoop { $0.tell(batch, receipts) } }
    }

    private func describe(_ ids: some Collection<TaskID>) -> [AcceptedTask] {
        let holders = owner.holders()
        let wanted = Int(view?.settings.copies ?? 1)
        let durability: AcceptedTask.Durability =
            wanted <= 1 ? .local : holders.count >= wanted ? .replicated : .degraded
        return ids.map { id in
            AcceptedTask(
                id: id, status: owner.task(id).map(statusOnReceipt) ?? .pending, owner: node.name,
                durability: durability,
                holders: holders, createdAt: id.createdAt)
        }
    }

    /// A brief task ends with the commit that accepts it. A receipt has no result, so its client is to ask for the end as for any other.
    private func statusOnReceipt(_ record: TaskRecord) -> TaskStatus {
        (record.status == .completed ? record.beforeItsEnd : tellable(record)).status
    }

    /// Another node was full, or draining: this one accepts, under ids that the other has chosen.
    func forwarded(_ specs: [TaskSpec], ids: [TaskID], _ reply: @escaping @Sendable (ForwardReply?) -> Void) {
        accept(specs, ids: ids) { [self] result in
            switch result {
            case .success(let tasks): reply(.accepted(tasks.map(\.id), holders: tasks.first?.holders ?? []))
            case .failure(.full):
                reply(
                    .full(
                        fitting: UInt32(clamping: fitting(specs)),
                        retryAfter: UInt32(clamping: owner.retryAfter(specs))))
            case .failure(.queueFull): reply(.queueFull(fitting: UInt32(clamping: owner.fittingQueues(specs))))
            case .failure(.diskFull): reply(.diskFull(folder: node.configuration.dataDirectory))
            case .failure(.notAnOwner): reply(.unavailable)
            // They may yet be adopted: without an answer the asker knows that nobody knows.
            case .failure(.unconfirmed): reply(nil)
            }
        }
    }

    /// How many of these tasks, from the first on, there is room for; none while too much is on its way to disks.
    func fitting(_ specs: [TaskSpec]) -> Int {
        node.ledgers.isCongested ? 0 : owner.fitting(specs)
    }

    func retryAfter(_ specs: [TaskSpec]) -> Int { owner.retryAfter(specs) }

    /// Ids for tasks that another node's ledger is to accept.
    func idsFor(_ ledger: LedgerID, count: Int) -> [TaskID] {
        owner.makeIDs(for: ledger, count: count, microseconds: node.scheduler.microsecondsSince1970)
    }

    // MARK: Looking

    func lookup(_ id: TaskID, wait limit: Duration, _ reply: @escaping @Sendable (LookupReply) -> Void) {
        guard let record = owner.task(id) else {
            if mayVouch, owner.hasForgotten(id) { return reply(.forgotten) }
            if node.replicas.isReturning(id) { return reply(.unsettled) }
            return reply(.unknown(viewNumber: servesItsView ? view?.number ?? 0 : 0))
        }
        // A node that was stopped or cut off may have been replaced, and others may have told a later state.
        guard mayVouch else { return reply(.unsettled) }
        if record.spec.workflow != nil, owner.isKeptOnlyForWorkflow(record, at: wallClock) { return reply(.forgotten) }
        let isEnding = !owner.isTellable(record)
        guard isEnding || !record.status.isFinal && limit > .zero else {
            return reply(.found(owner.withProgress(record)))
        }
        wait(for: id, atMost: isEnding ? max(limit, Limits.commitPatience) : limit) { [self] latest in
            reply(latest.map { record in .found(onLoop { $0.owner.withProgress(record) }) } ?? .unsettled)
        }
    }

    /// Whether it serves every ledger that its view gives it, or gave to the store that it has lost: else "unknown" means
    /// nothing.
    private var servesItsView: Bool {
        view?.ledgers.allSatisfy { $0.primary.name != node.name || owner.term(of: $0.id) != nil } ?? false
    }

    /// What may be told of it now: nothing of an end that is not committed (rule R5).
    func tellable(_ record: TaskRecord) -> TaskRecord { owner.isTellable(record) ? record : record.beforeItsEnd }

    /// The task; if it has ended, once that is committed. Nil: it is not here, or that cannot be told in time.
    func settled(_ id: TaskID, _ reply: @escaping @Sendable (TaskRecord?) -> Void) {
        guard let record = owner.task(id), !owner.isTellable(record) else { return reply(owner.task(id)) }
        wait(for: id, atMost: Limits.commitPatience, reply)
    }

    func cancel(_ id: TaskID, _ reply: @escaping @Sendable (CancelReply) -> Void) {
        let number = commits.newRequest()
        let decision = owner.cancel(id, request: number, timestamp: node.timestamp, into: &effects)
        let tell = { @Sendable (record: TaskRecord?) in reply(CancelReply(decision: decision, record: record)) }
        switch decision {
        case .cancelled, .requested:
            // Not committed: the task has another owner now, and the answer names no record.
            whenCommitted(number) { isCommitted in if isCommitted { self.settled(id, tell) } else { tell(nil) } }
            turn()
        case .finished, .unknown: settled(id, tell)
        }
    }

    // MARK: Telling

    func tellLoad() {
        let load = load()
        guard load != toldLoad else { return }
        toldLoad = load
        node.colleagues.membership.onLoop { $0.handle(.loadChanged(load)) }
    }

    func load() -> LoadDigest {
        LoadDigest(
            ready: UInt32(clamping: owner.readyCount), open: UInt32(clamping: owner.openCount),
            headPriority: owner.bestPriority?.rawValue ?? 0, isDraining: isDraining,
            freeSlots: UInt16(clamping: node.colleagues.slots.onLoop { $0.freeSlots }),
            oldestAge: UInt32(clamping: owner.headAge(at: node.now).milliseconds / 100))
    }

    func status() -> NodeStatus {
        let slots = node.colleagues.slots
        let running = slots.onLoop { $0.running }
        let turns = node.turns()
        var status = NodeStatus(
            node: node.identity, viewNumber: view?.number ?? 0, viewDigest: view?.digest ?? 0, load: load(),
            slotCount: UInt32(node.configuration.slots),
            busy: running.map { run in
                NodeStatus.Slot(
                    index: UInt32(run.slot), task: run.assignment.id, taskType: run.assignment.spec.type,
                    queue: run.assignment.spec.queue, ledger: run.assignment.ledger, since: run.since)
            }, taskTypes: slots.taskTypes, completed: owner.counters.completed, failed: owner.counters.failed,
            duplicatesDiscarded: owner.counters.duplicatesDiscarded, stolen: slots.onLoop { $0.stolenCount },
            unwrittenResults: node.registry.storesResults ? UInt64(owner.unwrittenCount) : 0,
            isRegistryConnected: node.colleagues.registry.onLoop { $0.isConnected },
            ledgers: served,
            queues: owner.depth().prefix(Limits.reportedQueues).map { depth in
                NodeStatus.Queue(
                    name: depth.queue, counts: depth.counts.map { UInt64(max(0, $0)) },
                    oldestAge: owner.oldestAge(of: depth.queue, at: node.now),
                    statistics: owner.statistics(of: depth.queue, at: node.now))
            }, takeovers: toldTakeovers, disk: disk, standing: standing, letters: letters,
            retention: NodeStatus.Retention(
                outcomes: UInt64(owner.outcomes.count), outcomeBytes: UInt64(owner.outcomes.cost),
                cut: owner.outcomes.cut, queuedBytes: UInt64(owner.heldBytes)),
            turns: turns.lasted.usual.map {
                NodeStatus.Turns(
                    usual: $0, longest: turns.lasted.longest, usualWork: turns.worked.usual ?? .zero,
                    longestWork: turns.worked.longest)
            })
        status.breakers = owner.openBreakers.map { type, state, queues in
            var rest: Duration?
            if case .open(let until) = state { rest = max(.zero, until - node.now) }
            return NodeStatus.Breaker(taskType: type, rest: rest, queues: Array(queues.prefix(Limits.heldQueues)))
        }
        status.types = typeFigures()
        status.complaints = concerns.filter { !$0.kind.isToldTogether && !$0.kind.isApplicationProblem }.map(\.text)
        status.workers = node.attendance.notes(at: node.now)
        status.shares = shares
        status.waiting = owner.waiting()
        for (place, ledger) in status.ledgers.enumerated() {
            status.ledgers[place].counts = owner.copy(of: ledger.id)?.state.counts ?? TaskCounts()
        }
        status.vocabulary = Limits.vocabulary
        status.newTypes = node.colleagues.desk.onLoop { $0.newTypes }
        status.registryProblem = node.colleagues.registry.onLoop { $0.problem }
        let files = node.results.room
        status.files = NodeStatus.Files(
            count: UInt64(files.count), bytes: UInt64(files.bytes), limit: UInt64(files.limit))
        let keys = owner.keys
        status.keys = NodeStatus.Keys(
            count: UInt64(keys.count), bytes: UInt64(keys.bytes), limit: UInt64(keys.limit))
        return status
    }

    private var disk: NodeStatus.Disk {
        let status = node.ledgers.status
        return NodeStatus.Disk(
            journalBytes: UInt64(status.bytesOnDisk), isFull: status.isFull, sync: node.configuration.sync.setting,
            sinceSync: status.lastSync.map { node.now - $0 }, worstSync: status.worstSync,
            workBytes: node.workFiles?.sizes.bytes.reduce(0) { $0 + $1.bytes })
    }

    /// What this node still serves, and how much of it has no outcome.
    var served: [NodeStatus.Ledger] {
        owner.ownedLedgers.map { NodeStatus.Ledger(id: $0, open: UInt64(owner.openCount(of: $0) ?? 0)) }
    }

    var openCount: Int { owner.openCount }
    var completedCount: UInt64 { owner.counters.completed }
}

/// Of a large batch, as far as they are made. Only on the loop.
private final class Receipts: @unchecked Sendable {
    var tasks: [AcceptedTask] = []
}

/// Tasks that are accepted a part at a time: one step would take too long for all. Only on the loop.
struct Batch: @unchecked Sendable {
    /// The ledger that takes all of it.
    let home: LedgerID?
    var specs: ArraySlice<TaskSpec>
    var ids: ArraySlice<TaskID>
    var accepted: [TaskID] = []
    let done: (Result<[AcceptedTask], OwnerRefusal>) -> Void
}

extension Limits {
    /// Tasks of a batch that one turn accepts.
    static let acceptedPerTurn = 250
    /// How long an outcome that is about to be committed is waited for before it is told.
    static let commitPatience = Duration.seconds(2)
    /// How long a request waits for its commit: a backup that does not answer is replaced long before.
    static let commitDeadline = Duration.seconds(10)
}
