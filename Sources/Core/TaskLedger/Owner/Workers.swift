public import ApusPrimitives

/// Leases of workers: programs of users that ask nodes for tasks, and are no members.
///
/// Such a lease is between the worker and the owner of the task. The node at which the worker asks only passes on what they say, so
/// its end costs nothing.
///
/// | the lease ends | the task |
/// | --- | --- |
/// | with an outcome | is as after that of a node (`Outcomes`) |
/// | when nobody has heard of the worker for the time that it has named | was interrupted |
/// | when the time of the attempt is up | has failed, as at a node |
/// | when the worker says what it has, and this is not among it | was interrupted if the worker had named it before; else nobody ever had it |
///
/// The owner reports an expired or cancelled lease to the worker's last known node, which passes the notice on in the
/// worker's current or next lease request. A worker that has moved to another node is notified there within 2 s.
extension TaskOwner {
    // MARK: Giving

    /// Gives a worker the best of what it serves. The leases have to be committed before it hears of them.
    ///
    /// - Parameter holder: the worker, under a generation of its own for this grant.
    public mutating func lease(
        for visit: WorkerVisit, as holder: NodeID, at desk: NodeName, bytes: Int, now: Instant, timestamp: Timestamp
    ) -> [Assignment] {
        guard !isPaused, visit.wanted > 0 else { return [] }
        dropOldCredits(at: now)
        var wanted = ReadyQueues.Wanted(types: Set(visit.taskTypes), queues: visit.queues)
        var given: [Assignment] = []
        var size = 0
        func fits(_ record: TaskRecord) -> Bool { given.isEmpty || size + record.cost <= bytes }
        func give(_ record: TaskRecord, in index: Int) {
            size += record.cost
            let assignment = assignment(record, in: index)
            let lease = Lease(
                token: assignment.token, holder: holder, at: timestamp, isStarted: false, silence: visit.silence)
            self.record(.leased(record.id, lease), in: index)
            useCredit(record.spec.queue)
            watch(lease, of: assignment.attempt, record.spec, at: now, desk: desk)
            given.append(assignment)
        }
        func isLate(_ item: ReadyQueue.Item) -> Bool {
            visit.bound.map { ready.key(of: item) > $0 + Limits.offerAge * 2 } ?? false
        }
        func take(_ item: ReadyQueue.Item) -> Bool {
            guard let (index, record) = live(item), record.expires.map({ $0 > now }) ?? true, fits(record),
                ready.take(item, &wanted)
            else { return false }
            give(record, in: index)
            return true
        }
        var gone: [ReadyQueue.Item] = []
        for id in visit.chosen where given.count < visit.wanted {
            guard let index = index(of: id), let record = ledgers[index].primary.state[id] else { continue }
            let chosen = item(record, ledgers[index].primary.id)
            if !take(chosen) { gone.append(chosen) }
        }
        // Another node has chosen the same. The turn was that of its customer in the whole cluster, whoever's it is here.
        for chosen in gone where given.count < visit.wanted {
            // Between priorities the age decides, and not a turn.
            guard let next = ready.head(like: chosen), next.priority == ready.head(wanted)?.priority else { continue }
            // Another owner may have tasks of that customer that are older than this one.
            if !isLate(next) || next.enqueuedAt <= chosen.enqueuedAt + Limits.offerAge { _ = take(next) }
        }
        while given.count < visit.wanted, let item = ready.pop(&wanted) {
            guard let (index, record) = live(item) else { continue }
            if let expires = record.expires, expires <= now {
                // It was nobody's turn.
                ready.putBack(CollectionOfOne(item))
                terminate(record, as: .expired, in: index, timestamp)
                continue
            }
            guard fits(record), !isLate(item) else {
                ready.putBack(CollectionOfOne(item))
                break
            }
            give(record, in: index)
        }
        return given
    }

    /// What this node would give workers next, in its order, without giving anything.
    ///
    /// - Parameter limit: of how many it tells.
    public func offers(for visit: WorkerVisit, limit: Int, at now: Instant) -> Offers {
        guard !isPaused, limit > 0 else { return Offers() }
        let items = ready.next(limit, ReadyQueues.Wanted(types: Set(visit.taskTypes), queues: visit.queues))
        let tasks = items.compactMap { item -> Offer? in
            guard let (_, record) = live(item), record.expires.map({ $0 > now }) ?? true else { return nil }
            return Offer(
                id: item.id, type: item.type, queue: item.queue, key: item.key, priority: item.priority,
                enqueuedAt: item.enqueuedAt)
        }
        return Offers(tasks: tasks, isCut: items.count == limit)
    }

    /// `accepted(request)` follows once all that the ledger has now is committed, `unconfirmed(request)` if it cannot be.
    public mutating func whenCommitted(_ request: UInt64, in ledger: LedgerID) {
        guard let index = index(of: ledger) else { return }
        ledgers[index].primary.whenCommitted(.accepted(request: request))
    }

    /// The worker has never heard of these leases, and will not.
    public mutating func neverGiven(_ attempts: [AttemptID], timestamp: Timestamp) {
        for attempt in attempts {
            guard let index = index(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            stopWatching(attempt.id, in: index)
            takeBack(record, lease, in: index, timestamp: timestamp)
        }
    }

    private mutating func takeBack(_ record: TaskRecord, _ lease: Lease, in index: Int, timestamp: Timestamp) {
        guard !record.isCancelRequested else {
            return interrupt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
        self.record(.interrupted(record.id, lease.token, isBlamed: false, at: timestamp), in: index)
    }

    // MARK: Watching

    mutating func watch(
        _ lease: Lease, of attempt: AttemptID, _ spec: TaskSpec, at now: Instant, desk: NodeName? = nil
    ) {
        guard let silence = lease.silence else { return }
        let watch = WorkerWatches.Watch(
            lease: WorkerLease(attempt: attempt, holder: lease.holder), silence: .milliseconds(Int64(silence)),
            heardBy: now + .milliseconds(Int64(silence)), end: now + .milliseconds(Int64(spec.timeout)), desk: desk)
        leases.workers.begin(watch)
        setAlarm(for: attempt)
    }

    private mutating func setAlarm(for attempt: AttemptID) {
        guard let index = index(of: attempt.ledger), let change = leases.workers.moveAlarm(of: attempt.id) else {
            return
        }
        if let old = change.from { removeAlarm(at: old, for: attempt.id, in: index) }
        setAlarm(at: change.to, for: attempt.id, in: index)
    }

    /// Without a call: the worker knows it.
    private mutating func stopWatching(_ id: TaskID, in index: Int) {
        if let alarm = leases.workers.remove(id) { removeAlarm(at: alarm, for: id, in: index) }
    }

    /// A worker is there, and says what it has.
    ///
    /// - Returns: what it need not go on with.
    public mutating func heard(
        of visit: WorkerVisit, at desk: NodeName, now: Instant, timestamp: Timestamp
    ) -> [StoppedLease] {
        var stopped: [StoppedLease] = []
        for lease in visit.held {
            let attempt = lease.attempt
            guard let index = index(of: attempt.ledger) else { continue }
            reach(attempt.id, in: index)
            let record = ledgers[index].primary.state[attempt.id]
            guard let record, let present = record.lease, present.token == attempt.token, present.holder == lease.holder
            else {
                stopped.append(StoppedLease(lease, record.map { reason(for: attempt, $0) } ?? .lost))
                continue
            }
            let silence = Duration.milliseconds(Int64(visit.silence))
            if visit.isFarewell {
                leases.workers.shorten(attempt.id, to: silence, at: now, desk: desk)
            } else {
                leases.workers.renew(attempt.id, for: silence, at: now, desk: desk)
            }
            setAlarm(for: attempt)
            began([attempt], at: now, timestamp: timestamp)
            if !visit.isFarewell, visit.silence != present.silence {
                let start = record.startedAt ?? timestamp
                self.record(.started(attempt.id, attempt.token, at: start, silence: visit.silence), in: index)
                leases.workers.noteChange(of: attempt.id, by: ledgers[index].primary.copy.last.sequence)
            }
            if record.isCancelRequested { stopped.append(StoppedLease(lease, .cancelled)) }
        }
        if visit.isAll { takeBackMissing(visit, timestamp: timestamp) }
        return stopped
    }

    /// The ledgers in which a new duration of one of these leases is not committed yet, so that a failover would lose it.
    public func ledgersWithUncommittedExtensions(of held: [WorkerLease]) -> Set<LedgerID> {
        Set(
            held.map(\.attempt).filter { attempt in
                guard let index = index(of: attempt.ledger), let watch = leases.workers[attempt.id] else {
                    return false
                }
                return watch.changedBy > ledgers[index].primary.committed
            }.map(\.ledger))
    }

    /// Its executor speaks of the attempt: so it has begun, and a worker is there.
    mutating func hear(from attempt: AttemptID, at now: Instant, timestamp: Timestamp) {
        if let silence = leases.workers[attempt.id]?.silence {
            leases.workers.renew(attempt.id, for: silence, at: now, desk: nil)
            setAlarm(for: attempt)
        }
        began([attempt], at: now, timestamp: timestamp)
    }

    func reason(for attempt: AttemptID, _ record: TaskRecord) -> StoppedLease.Reason {
        if record.status == .cancelled { return .cancelled }
        return record.lease == nil && record.failure?.type == Self.timeoutType ? .timeout : .lost
    }

    private mutating func takeBackMissing(_ visit: WorkerVisit, timestamp: Timestamp) {
        let held = Set(visit.held.map(\.attempt))
        for id in leases.workers.tasks(of: visit.worker) {
            guard let watch = leases.workers[id], !held.contains(watch.lease.attempt),
                let index = index(of: watch.lease.attempt.ledger), let record = ledgers[index].primary.state[id],
                let lease = record.lease, lease.token == watch.lease.attempt.token
            else { continue }
            // This visit may be older than the grant, and come late by a link that was replaced. Or an answer is still on its way.
            // What must not start twice has to wait until its time has run out.
            if record.spec.delivery == .atMostOnce { continue }
            stopWatching(id, in: index)
            if lease.isStarted {
                interrupt(record, lease, isBlamed: true, in: index, timestamp: timestamp)
            } else {
                takeBack(record, lease, in: index, timestamp: timestamp)
            }
        }
    }

    /// This node could not be asked for a while: no worker is silent for that.
    public mutating func renewWorkers(at now: Instant) { leases.workers.renewAll(at: now) }

    /// Workers that are to ask again, by the node at which they were last.
    public mutating func takeCalledWorkers() -> [(desk: NodeName, workers: [NodeName])] { leases.workers.takeCalled() }

    /// Whether a worker of these types may find something.
    public func mayHaveReady(_ types: Set<String>) -> Bool { !isPaused && ready.mayHave(types) }

    static let timeoutType = "timeout"

    mutating func lookAtWorker(of record: TaskRecord, in index: Int, at now: Instant, timestamp: Timestamp) {
        guard let watch = leases.workers.takeAlarm(of: record.id, at: now), let lease = record.lease,
            lease.token == watch.lease.attempt.token
        else { return }
        if isPaused {
            // Cut off, perhaps: the worker may be heard of elsewhere.
            leases.workers.postpone(record.id, to: now + Limits.pausedWorkers)
            setAlarm(for: watch.lease.attempt)
        } else if now < watch.next {
            setAlarm(for: watch.lease.attempt)
        } else if watch.heardBy <= now {
            // Nobody hears of a beginning that takes the worker down at once. The second time that may be what it was.
            let isBlamed = lease.isStarted || record.idleLeases > 0
            interrupt(record, lease, isBlamed: isBlamed, in: index, timestamp: timestamp)
        } else {
            let failure = TaskFailure(
                type: Self.timeoutType,
                message: record.spec.timeoutMessage, isRetryable: true)
            fail(record, lease, failure, by: lease.holder.name, in: index, at: now, timestamp: timestamp)
        }
    }

    // MARK: Outcomes

    /// How an attempt of a worker ended. `accepted(request)` follows once what that led to is committed.
    ///
    /// - Returns: false: this node cannot decide about it, or not yet.
    public mutating func receive(
        _ report: AttemptReport, of holder: NodeID, request: UInt64, at now: Instant, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) -> Bool {
        let attempt = report.attempt
        guard let index = index(of: attempt.ledger) else { return false }
        reach(attempt.id, in: index)
        if let record = ledgers[index].primary.state[attempt.id] {
            if ledgers[index].inheritance != nil, record.spec.workflow != nil { return false }
            if let lease = record.lease, lease.token == attempt.token {
                guard lease.holder == holder else {
                    // Somebody else has it, and has not said so.
                    whenCommitted(request, in: attempt.ledger)
                    return true
                }
                // Nobody has heard of a beginning that ends at once.
                if report.outcome != .released { began([attempt], at: now, timestamp: lease.at) }
                stopWatching(attempt.id, in: index)
            }
        }
        receive(report, from: holder, at: now, timestamp: timestamp, into: &effects)
        whenCommitted(request, in: attempt.ledger)
        return true
    }

    /// Whether the attempt's own outcome is in the ledger, and not only that somebody took its task.
    public func hasRecorded(_ attempt: AttemptID) -> Bool {
        guard let record = task(attempt.id) else { return false }
        if record.finalToken == attempt.token { return true }
        return record.history.steps.contains { step in
            guard step.token == attempt.token else { return false }
            if case .interrupted = step.kind { return false }
            return true
        }
    }
}

extension Limits {
    /// How long an owner without a permit leaves a worker's lease as it is before it looks again.
    static let pausedWorkers = Duration.seconds(1)
}
