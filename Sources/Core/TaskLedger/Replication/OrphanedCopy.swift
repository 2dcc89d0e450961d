public import ApusPrimitives

/// Converts the tasks of a replica whose ledger was lost into entries that other ledgers can take over (*adopt*).
///
/// A replica is *orphaned* if its ledger was abandoned because all listed replicas were lost, or if the ledger has
/// continued without some of the replica's committed entries (`LedgerGap`). The node that holds the replica offers all
/// of it to the remaining ledgers.
///
/// - A ledger that already has a task takes only its outcome, if the task is unfinished there and was not retried later.
/// - The clients' idempotency keys follow the tasks, and go to the ledgers that now have their shards.
/// - A task whose cancellation was requested is offered as cancelled.
/// - A finished task is offered with its outcome. Finished workflows are not offered, because the adopting ledger would
///   decide their outcome again, and might repeat their compensations. Only their cancellation and the outcomes
///   of their steps are, for a ledger in which the workflow is still unfinished.
/// - An at-most-once task that is unfinished in this replica may have started since, so it is failed. So is an
///   unfinished task whose idempotency key now belongs to another task.
/// - An outcome moves together with the task that delivers its webhook, because the new owner would otherwise create a
///   second delivery.
/// - A task with a key is left out if this process accepted it but could not commit it. Its client was instructed to
///   retry, so the key may belong to another task by now.
/// - The groups of a workflow are adopted in parts. A placeholder step (a *gate*) keeps the workflow open until the
///   last part arrives.
/// - Checkpoints and waits are not adopted, so a task that had them starts from the beginning.
///
/// Lookups return 503 instead of 404 for 15 s after a ledger is abandoned, and while a member is offering the task.
public struct OrphanedCopy: Sendable {
    /// The events of one task or workflow from a lost ledger. The ledger that takes over the task or workflow must
    /// apply these events together.
    public struct Item: Sendable {
        /// The ID of the task or workflow to which the events belong.
        public var id: TaskID
        public var spec: TaskSpec
        public var events: [LedgerEvent]

        /// The events for a ledger that may already have the task, but must not add it.
        public var eventsForKnownTask: [LedgerEvent] {
            events.filter { event in
                if case .interrupted = event { false } else { event.adoptedAcceptance == nil }
            }
        }

        fileprivate var cost: Int { events.reduce(0) { $0 + $1.cost } }
    }

    /// The tasks that this process accepted but never confirmed to a client.
    private var unconfirmed: Set<TaskID> = []  // Bound: one entry per task of the ledger.
    private var areUnconfirmedKnown = false
    /// The sequence number up to which entries were scanned for unconfirmed tasks.
    private var scannedSequence: UInt64 = 0
    /// The steps of each workflow, collected in the first pass over the tasks.
    private var steps: [TaskID: [TaskID]] = [:]  // Bound: one entry per task of the ledger.
    private var areStepsKnown = false
    private var last: TaskID?
    private var isScanComplete = false
    /// The items that did not fit in the previous batch, stored in reverse order.
    private var pendingItems: [Item] = []

    /// The shard whose keys are offered next, and the last key of that shard that was offered.
    private var keyCursor: (shard: Int, after: KeyName?) = (0, nil)

    /// Whether all tasks were offered.
    public var isDone: Bool { isScanComplete && pendingItems.isEmpty }
    public var areKeysDone: Bool { keyCursor.shard == Limits.keyShards }

    /// Whether this is a second scan, in which only `Item.eventsForKnownTask` are offered.
    public let offersOnlyOutcomes: Bool

    public init(offersOnlyOutcomes: Bool = false) {
        self.offersOnlyOutcomes = offersOnlyOutcomes
        if offersOnlyOutcomes { keyCursor.shard = Limits.keyShards }
    }

    /// Returns the key shard that determines which ledger takes over a task whose own ledger was lost. Every node
    /// computes the same shard for a task.
    public static func adoptingShard(for id: TaskID, spec: TaskSpec) -> KeyShard {
        spec.homeShard ?? spec.owningTask?.shard ?? KeyShard(of: "\(id)", in: .idempotency)
    }

    /// Returns the reserved idempotency key that records that a ledger has taken over (adopted) a task from a lost
    /// ledger.
    ///
    /// The key prevents a second adoption if another replica of the lost ledger appears after the task was evicted. The
    /// key belongs to `shard`, the shard that selected the adopting ledger, and moves with that shard.
    public static func adoptionMarkerKey(of id: TaskID, in shard: KeyShard) -> KeyName {
        guard !shard.isOrdering else {
            return KeyName(key: "\(markerPrefix)\(id)", orderingKey: lanes[Int(shard.number)])
        }
        // A plain key has no part that selects its shard, so try suffixes until one hashes to it.
        var (name, suffix) = (KeyName(key: "\(markerPrefix)\(id)"), 0)
        while name.shard != shard {
            suffix += 1
            name.key = "\(markerPrefix)\(id)/\(suffix)"
        }
        return name
    }

    /// Returns the reserved keys that store a ledger's gaps (`LedgerGap`). The first has no suffix, as in stored data of
    /// Apus 1.3.
    static func gapMarkerKeys(of ledger: LedgerID) -> [KeyName] {
        (0..<Limits.ledgerGaps).map { KeyName(key: "\(markerPrefix)missed/\(ledger)" + ($0 == 0 ? "" : "/\($0)")) }
    }

    /// Returns the reserved key that records that a ledger is still waiting for more tasks from a backup file that is
    /// being restored (`TaskOwner.awaitsRestoredParents`).
    static func restoreInProgressMarkerKey(of ledger: LedgerID) -> KeyName {
        KeyName(key: "\(markerPrefix)restoring/\(ledger)")
    }

    static func isMarkerKey(_ name: KeyName) -> Bool { name.key.hasPrefix(markerPrefix) }

    private static let markerPrefix = TaskSpec.reservedKeyPrefix + "bequest/"

    /// For each ordering shard, a reserved ordering key that hashes to that shard, so that an internal key can be placed in
    /// a chosen shard. Indexed by shard number.
    private static let lanes: [String] = {
        var lanes: [KeyShard: String] = [:]
        var number = 0
        while lanes.count < Limits.keyShards / 2 {
            let lane = "\(markerPrefix)\(number)"
            let shard = KeyShard(of: lane, in: .ordering)
            if lanes[shard] == nil { lanes[shard] = lane }
            number += 1
        }
        return lanes.indexSorted { $0.key < $1.key }.map(\.value)
    }()

    /// Returns the next batch of this replica's tasks and workflows to offer to the ledgers that take them over.
    /// Examines at most `limit` tasks. An empty batch does not mean that the scan is done; check `isDone`.
    public mutating func nextItemsToOffer(
        from copy: LedgerCopy, scanningAtMost limit: Int, within bound: Bound = .offer, at now: Timestamp
    ) -> [Item] {
        var items: [Item] = []
        var budget = bound.budget
        var remaining = limit
        while !budget.isFull {
            if let item = pendingItems.last {
                guard budget.tryReserve(bytes: item.cost, count: item.events.count) else { break }
                pendingItems.removeLast()
                items.append(item)
            } else if remaining > 0, !areUnconfirmedKnown {
                remaining -= collectUnconfirmedTasksReturningScanCount(in: copy, entryLimit: remaining)
            } else if remaining > 0, !isScanComplete {
                remaining -= 1
                advanceScan(to: copy.state.tasks.firstRecord(after: last), in: copy, at: now)
            } else {
                break
            }
        }
        return items
    }

    /// Returns the next batch of the clients' idempotency keys, which may be empty. Call this once `isDone` is true.
    public mutating func nextKeysToOffer(from copy: LedgerCopy) -> [KeyBinding] {
        var bindings: [KeyBinding] = []
        var budget = Bound.shipment.budget
        while !areKeysDone, !budget.isFull {
            let part = copy.state.keys.nextBindings(
                of: KeyShard(rawValue: keyCursor.shard), after: keyCursor.after, budget: &budget)
            bindings += part.bindings
            guard part.isLast else {
                keyCursor.after = part.bindings.last?.name ?? keyCursor.after
                break
            }
            keyCursor = (keyCursor.shard + 1, nil)
        }
        return bindings.filter { binding in
            // The key of a submission that was merged into another task would make a ledger ignore the client's retry,
            // although that ledger may lack the merged payload.
            !TaskSpec.isReserved(key: binding.name.key) && !unconfirmed.contains(binding.task)
                && copy.state[binding.task].map { $0.spec.keyName == binding.name } ?? true
        }
    }

    /// Scans up to `limit` ledger entries for tasks that were accepted but never confirmed to a client. Returns the
    /// number of entries scanned.
    private mutating func collectUnconfirmedTasksReturningScanCount(in copy: LedgerCopy, entryLimit: Int) -> Int {
        let start = scannedSequence
        guard let entries = copy.unconfirmedEntries(afterSequence: &scannedSequence, limit: entryLimit) else {
            areUnconfirmedKnown = true
            return 0
        }
        for entry in entries {
            switch entry.event {
            case .accepted(let acceptance): unconfirmed.insert(acceptance.id)
            case .acceptedTogether(let acceptances): if let first = acceptances.first { unconfirmed.insert(first.id) }
            default: break
            }
        }
        return Int(min(scannedSequence - start, UInt64(entryLimit)))
    }

    private mutating func advanceScan(to record: TaskRecord?, in copy: LedgerCopy, at now: Timestamp) {
        last = record?.id
        guard let record else {
            isScanComplete = areStepsKnown
            areStepsKnown = true
            return
        }
        if !areStepsKnown {
            if let part = record.spec.workflow, part.isStep { steps[part.workflow, default: []].append(record.id) }
        } else if record.spec.kind == .reservation {
            // A waiting task repeats its claim at the key's new home, but only with its own payload.
            guard let task = record.taskOfCollectedPayloads(in: copy.id) else { return }
            let events = [.accepted(task)] + Self.outcomeEvents(of: TaskRecord(task), in: copy, at: now)
            pendingItems = [Item(id: task.id, spec: task.spec, events: events)]
        } else if record.spec.homeShard != nil, unconfirmed.contains(record.id) {
            return
        } else if record.spec.workflow != nil {
            pendingItems = adoptionItems(ofWorkflow: record, in: copy, at: now).reversed()
        } else if !Self.isWebhookOfferedWithItsSourceTask(record, in: copy) {
            let events =
                [.accepted(Acceptance(record))] + Self.retryAnnouncement(of: record)
                + Self.outcomeEvents(of: record, in: copy, at: now)
            pendingItems = [Item(id: record.id, spec: record.spec, events: events)]
        }
    }

    /// Returns an event that tells the receiver when the run of the following outcome began, or none for the first run.
    /// Run numbers are not comparable, because an adopted task starts again at run 1. No receiver applies this event.
    private static func retryAnnouncement(of record: TaskRecord) -> [LedgerEvent] {
        guard record.run > 1, let time = record.lastRetryTime ?? record.history.entries.first?.at else { return [] }
        return [.retried(record.id, run: record.run, enqueuedAt: record.enqueuedAt, at: time)]
    }

    /// Returns whether the record is a webhook delivery task that must not be moved to another ledger by itself. Such a
    /// task moves together with the task whose outcome it reports.
    private static func isWebhookOfferedWithItsSourceTask(_ record: TaskRecord, in copy: LedgerCopy) -> Bool {
        guard record.spec.isDelivery,
            let label = record.spec.metadata.first(where: { $0.key == TaskSpec.deliveryLabel }),
            let source = TaskID(label.value).flatMap({ copy.state[$0] }), source.hasCallbackDelivery,
            source.deliveryID == record.id
        else { return false }
        guard let part = source.spec.workflow else { return true }
        return part.isStep && copy.state[part.workflow]?.status.isFinal == false
    }

    /// Returns the events that recreate a task's state in the ledger that takes it over.
    ///
    /// For a finished task, the events record the task's outcome, and its webhook delivery with that delivery's
    /// outcome.
    ///
    /// For an unfinished task, there is one interruption event for each node that was lost while running the task. The
    /// task may have crashed those nodes, so the losses still count toward the limit at which it fails as poison.
    private static func outcomeEvents(of record: TaskRecord, in copy: LedgerCopy, at now: Timestamp) -> [LedgerEvent] {
        guard let end = finalEvent(of: record, at: now) else {
            let losses = Int(record.interruptionsSinceProgress) + (record.lease?.isStarted == true ? 1 : 0)
            return Array(
                repeating: .interrupted(record.id, .inLostLedger, isBlamed: true, at: now),
                count: min(losses, Int(Limits.poisonInterruptions) - 1))
        }
        guard record.hasCallbackDelivery, let delivery = record.deliveryID.flatMap({ copy.state[$0] }) else {
            return [end]
        }
        return [end, .callbackCreated(record.id, Acceptance(delivery))]
            + [Self.finalEvent(of: delivery, at: now)].compactMap(\.self)
    }

    /// Splits an unfinished workflow into items (batches of events) from which another ledger can recreate it. The
    /// first item holds the workflow, its steps and their failures. Each successful outcome follows as its own item,
    /// because results may be large.
    ///
    /// The success of an at-most-once step is part of the first item, because the step would otherwise start again
    /// before its success arrives. If its result would make the item too large, the step is failed instead. Other
    /// failures that do not fit follow as separate items.
    ///
    /// The steps of groups follow in further items. A placeholder step stays unfinished until the last item, so that
    /// the workflow cannot finish without those steps.
    private func adoptionItems(ofWorkflow root: TaskRecord, in copy: LedgerCopy, at now: Timestamp) -> [Item] {
        guard root.spec.kind == .workflow else { return [] }
        let events = Self.retryAnnouncement(of: root) + [.cancelled(root.id, at: root.finishedAt ?? now)]
        let cancellation =
            root.status == .cancelled || root.isCancelRequested && !root.status.isFinal
            ? [Item(id: root.id, spec: root.spec, events: events)] : []
        let steps = (steps[root.id] ?? []).compactMap { copy.state[$0] }
        guard !root.status.isFinal else {
            // A step whose group the receiver lacks has to run again, because only that adds the group.
            let ran =
                steps.contains { $0.spec.group != nil } ? [] : steps.filter { $0.status.isFinal && $0.worker != nil }
            return ran.map { step in
                let events = Self.retryAnnouncement(of: step) + Self.outcomeEvents(of: step, in: copy, at: now)
                return Item(id: root.id, spec: root.spec, events: events)
            } + cancellation
        }
        let gate = Self.placeholderStep(ofWorkflow: root)
        let (named, grouped) = (
            steps.filter { $0.spec.group == nil && $0.id != gate.id }, steps.filter { $0.spec.group != nil }
        )
        var parts = Self.eventBatches(
            accepting: ([root] + named).map { Acceptance($0) } + (grouped.isEmpty ? [] : [gate]), withOutcomesOf: named,
            in: copy, at: now)
        for some in grouped.splitIntoBatches(within: .groupAdoption, byteSize: \.spec.cost) {
            parts += Self.eventBatches(
                accepting: some.map { Acceptance($0) }, withOutcomesOf: Array(some), in: copy, at: now)
        }
        if !grouped.isEmpty, let placeholderNode = NodeName("rescue") {
            parts.append([
                .completed(gate.id, .inLostLedger, result: .inline(Array("null".utf8)), by: placeholderNode, at: now)
            ])
        }
        return parts.map { Item(id: root.id, spec: root.spec, events: $0) } + cancellation
    }

    /// Returns a placeholder step for a workflow that moves to another ledger in parts. The step keeps the workflow
    /// unfinished until all parts have arrived. Every replica generates the same step.
    private static func placeholderStep(ofWorkflow root: TaskRecord) -> Acceptance {
        var spec = TaskSpec(type: TaskSpec.waitType)
        spec.workflow = WorkflowPart(workflow: root.id, ref: TaskSpec.gateRef + " rescued", role: .step)
        let id = TaskID(after: root.id, run: 0, endedAt: root.id.createdAt)
        return Acceptance(id: id, spec: spec, enqueuedAt: root.enqueuedAt, due: nil, expires: nil)
    }

    private static func eventBatches(
        accepting tasks: [Acceptance], withOutcomesOf steps: [TaskRecord], in copy: LedgerCopy, at now: Timestamp
    ) -> [[LedgerEvent]] {
        var parts: [[LedgerEvent]] = [[.acceptedTogether(tasks)]]
        var budget = Bound.workflowAdoption.budget
        _ = budget.tryReserve(bytes: parts[0][0].cost)
        for step in steps {
            // Log lines must not use up the budget that the outcomes of later steps need.
            let outcome = Self.outcomeEvents(of: step.withoutLogs, in: copy, at: now)
            guard let end = outcome.first else { continue }
            let isAtMostOnce = step.spec.delivery == .atMostOnce
            if end.isUnsuccessfulOutcome || !step.status.isFinal || isAtMostOnce || step.spec.group != nil,
                budget.tryReserve(bytes: outcome.reduce(0) { $0 + $1.cost }, count: outcome.count)
            {
                parts[0] += Self.retryAnnouncement(of: step) + outcome
            } else if isAtMostOnce {
                parts[0].append(
                    Self.interruptionFailureEvent(
                        for: step, message: "the task's result was too large to recover from the remaining replica",
                        at: now)
                )
            } else {
                parts.append(Self.retryAnnouncement(of: step) + outcome)
            }
        }
        return parts
    }

    /// Returns the event that marks the task as finished in the ledger that takes it over, or nil if the task may still
    /// run. The event belongs to run 1, because the task is new to that ledger.
    static func finalEvent(of record: TaskRecord, at now: Timestamp) -> LedgerEvent? {
        let end = record.finishedAt ?? now
        let token = FencingToken(
            run: 1, term: record.finalToken?.term ?? Term(0), attempt: record.finalToken?.attempt ?? 0)
        switch record.status {
        case .completed:
            guard let result = record.result, let worker = record.worker else { return nil }
            return .completed(record.id, token, result: result, by: worker, at: end)
        case .failed:
            guard let failure = record.failure else { return nil }
            return .failed(record.id, token, failure, by: record.worker, at: end)
        case .cancelled: return .cancelled(record.id, at: end)
        case .expired: return .expired(record.id, at: end)
        case .scheduled, .blocked, .pending, .processing:
            if record.isCancelRequested { return .cancelled(record.id, at: now) }
            guard record.spec.delivery == .atMostOnce else { return nil }
            return interruptionFailureEvent(
                for: record,
                message: "this at-most-once task may already have run; every replica that could confirm it was lost",
                at: now
            )
        }
    }

    /// The event names an executor only if the task has started, and is otherwise a mere precaution.
    private static func interruptionFailureEvent(for record: TaskRecord, message: String, at now: Timestamp)
        -> LedgerEvent
    {
        let failure = TaskFailure(type: "interrupted", message: message, isRetryable: false)
        let token = FencingToken(
            run: 1, term: record.finalToken?.term ?? Term(0), attempt: record.finalToken?.attempt ?? 0)
        return .failed(record.id, token, failure, by: record.lease?.holder.name ?? record.worker, at: now)
    }
}

extension Acceptance {
    /// Creates the data for accepting an existing task into another ledger. The data includes any changes that a client
    /// has made since the submission.
    fileprivate init(_ record: TaskRecord) {
        self.init(
            id: record.id, spec: record.spec, enqueuedAt: record.enqueuedAt,
            due: record.status == .scheduled || record.status == .blocked && record.attempts == 0 ? record.due : nil,
            expires: record.expires)
    }
}

extension TaskRecord {
    /// When the task was last retried by hand. Nil in its first run, or if its history no longer reaches back that far.
    fileprivate var lastRetryTime: Timestamp? { history.entries.last { $0.kind == .retried }?.at }

    /// Returns whether a retry has replaced the run of an orphaned replica, which is nil for the first run.
    func wasRetried(after other: (run: UInt32, startedAt: Timestamp)?) -> Bool {
        guard let other, let lastRetryTime else { return run > other?.run ?? 1 }
        return lastRetryTime > other.startedAt
    }
}

extension LedgerEvent {
    /// The task or workflow that a ledger adds if it adopts this event. Nil for the grouped steps of a known workflow.
    var adoptedAcceptance: Acceptance? {
        switch self {
        case .accepted(let acceptance): acceptance
        case .acceptedTogether(let acceptances) where acceptances.first?.spec.group == nil: acceptances.first
        default: nil
        }
    }
}

extension FencingToken {
    /// A placeholder fencing token for attempts that ran before their task's ledger was lost. Interruption events with
    /// this token add to the task's interruption count, but match no lease.
    public static let inLostLedger = FencingToken(run: 1, term: Term(0), attempt: 0)
}

extension Bound {
    /// The size limit for one message that moves a workflow from a lost ledger to another ledger. The event count
    /// allows one event for each of 1,000 steps.
    fileprivate static let workflowAdoption = Bound(count: 1024, bytes: Limits.frameBytes * 3 / 4)
    /// The size limit for one batch of a step group that moves from a lost ledger to another ledger. The step count is
    /// low because each step may need three events for its outcome.
    fileprivate static let groupAdoption = Bound(count: 250, bytes: Limits.frameBytes / 4)
}
