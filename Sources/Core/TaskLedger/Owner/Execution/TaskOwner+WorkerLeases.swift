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
    public mutating func leaseTasks(
        for leaseRequest: WorkerLeaseRequest, as holder: NodeID, at contactNode: NodeName, bytes: Int, now: Instant,
        timestamp: Timestamp
    ) -> [Assignment] {
        guard !isPaused, leaseRequest.wanted > 0 else { return [] }
        expireCredits(at: now)
        var wanted = FilteredReadyQueue.WorkerFilter(types: Set(leaseRequest.taskTypes), queues: leaseRequest.queues)
        var assignments: [Assignment] = []
        var size = 0
        func fitsResponse(_ record: TaskRecord) -> Bool { assignments.isEmpty || size + record.cost <= bytes }
        func leaseTask(_ record: TaskRecord, in index: Int) {
            size += record.cost
            let assignment = makeAssignment(record, in: index)
            let lease = Lease(
                token: assignment.token, holder: holder, at: timestamp, isStarted: false,
                workerLeaseMilliseconds: leaseRequest.leaseMilliseconds)
            self.record(.leased(record.id, lease), in: index)
            useCredit(record.spec.queue)
            trackWorkerLease(lease, of: assignment.attempt, record.spec, at: now, contactNode: contactNode)
            assignments.append(assignment)
        }
        func exceedsSortKeyLimit(_ item: ReadyQueue.Item) -> Bool {
            leaseRequest.sortKeyLimit.map { ready.sortKey(of: item) > $0 + Limits.offerAge * 2 } ?? false
        }
        func leaseIfReady(_ item: ReadyQueue.Item) -> Bool {
            guard let (index, record) = readyTask(for: item), record.expires.map({ $0 > now }) ?? true,
                fitsResponse(record),
                ready.take(item, &wanted)
            else { return false }
            leaseTask(record, in: index)
            return true
        }
        var unavailable: [ReadyQueue.Item] = []
        for id in leaseRequest.preferredTasks where assignments.count < leaseRequest.wanted {
            guard let index = index(of: id), let record = ledgers[index].primary.state[id] else { continue }
            let preferred = readyItem(for: record, in: ledgers[index].primary.id)
            if !leaseIfReady(preferred) { unavailable.append(preferred) }
        }
        // Another node has chosen the same. The turn was that of its customer in the whole cluster, whoever's it is here.
        for preferred in unavailable where assignments.count < leaseRequest.wanted {
            // Between priorities the age decides, and not a turn.
            guard let next = ready.head(like: preferred), next.priority == ready.head(wanted)?.priority else {
                continue
            }
            // Another owner may have tasks of that customer that are older than this one.
            if !exceedsSortKeyLimit(next) || next.enqueuedAt <= preferred.enqueuedAt + Limits.offerAge {
                _ = leaseIfReady(next)
            }
        }
        while assignments.count < leaseRequest.wanted, let item = ready.pop(&wanted) {
            guard let (index, record) = readyTask(for: item) else { continue }
            if let expires = record.expires, expires <= now {
                // It was nobody's turn.
                ready.putBack(CollectionOfOne(item))
                terminate(record, as: .expired, in: index, timestamp)
                continue
            }
            guard fitsResponse(record), !exceedsSortKeyLimit(item) else {
                ready.putBack(CollectionOfOne(item))
                break
            }
            leaseTask(record, in: index)
        }
        return assignments
    }

    /// What this node would give workers next, in its order, without giving anything.
    ///
    /// - Parameter limit: of how many it tells.
    public func offers(for leaseRequest: WorkerLeaseRequest, limit: Int, at now: Instant) -> Offers {
        guard !isPaused, limit > 0 else { return Offers() }
        let items = ready.peek(
            limit, FilteredReadyQueue.WorkerFilter(types: Set(leaseRequest.taskTypes), queues: leaseRequest.queues))
        let tasks = items.compactMap { item -> Offer? in
            guard let (_, record) = readyTask(for: item), record.expires.map({ $0 > now }) ?? true else { return nil }
            return Offer(
                id: item.id, type: item.type, queue: item.queue, fairnessKey: item.fairnessKey, priority: item.priority,
                enqueuedAt: item.enqueuedAt)
        }
        return Offers(tasks: tasks, isTruncated: items.count == limit)
    }

    /// `accepted(request)` follows once all that the ledger has now is committed, `unconfirmed(request)` if it cannot be.
    public mutating func whenCommitted(_ request: UInt64, in ledger: LedgerID) {
        guard let index = index(of: ledger) else { return }
        ledgers[index].primary.whenCommitted(.accepted(request: request))
    }

    /// The worker has never heard of these leases, and will not.
    public mutating func revokeUndeliveredLeases(_ attempts: [AttemptID], timestamp: Timestamp) {
        for attempt in attempts {
            guard let index = index(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            stopTrackingLease(attempt.id, in: index)
            revokeUnstartedLease(record, lease, in: index, timestamp: timestamp)
        }
    }

    private mutating func revokeUnstartedLease(
        _ record: TaskRecord, _ lease: Lease, in index: Int, timestamp: Timestamp
    ) {
        guard !record.isCancelRequested else {
            return interrupt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
        self.record(.interrupted(record.id, lease.token, isBlamed: false, at: timestamp), in: index)
    }

    // MARK: Watching

    mutating func trackWorkerLease(
        _ lease: Lease, of attempt: AttemptID, _ spec: TaskSpec, at now: Instant, contactNode: NodeName? = nil
    ) {
        guard let duration = lease.workerLeaseMilliseconds else { return }
        let tracked = WorkerLeaseTracker.TrackedLease(
            lease: WorkerLease(attempt: attempt, holder: lease.holder), duration: .milliseconds(Int64(duration)),
            expiresAt: now + .milliseconds(Int64(duration)), attemptDeadline: now + .milliseconds(Int64(spec.timeout)),
            contactNode: contactNode)
        leases.workers.startTracking(tracked)
        updateLeaseTimer(for: attempt)
    }

    private mutating func updateLeaseTimer(for attempt: AttemptID) {
        guard let index = index(of: attempt.ledger), let change = leases.workers.rescheduleTimer(of: attempt.id) else {
            return
        }
        if let old = change.from { removeTimer(at: old, for: attempt.id, in: index) }
        setTimer(at: change.to, for: attempt.id, in: index)
    }

    /// Without a call: the worker knows it.
    private mutating func stopTrackingLease(_ id: TaskID, in index: Int) {
        if let alarm = leases.workers.remove(id) { removeTimer(at: alarm, for: id, in: index) }
    }

    /// A worker is there, and says what it has.
    ///
    /// - Returns: what it need not go on with.
    public mutating func renewLeases(
        for leaseRequest: WorkerLeaseRequest, at contactNode: NodeName, now: Instant, timestamp: Timestamp
    ) -> [StoppedLease] {
        var stopped: [StoppedLease] = []
        for lease in leaseRequest.held {
            let attempt = lease.attempt
            guard let index = index(of: attempt.ledger) else { continue }
            ensureRecovered(attempt.id, in: index)
            let record = ledgers[index].primary.state[attempt.id]
            guard let record, let current = record.lease, current.token == attempt.token, current.holder == lease.holder
            else {
                stopped.append(StoppedLease(lease, record.map { stopReason(for: attempt, $0) } ?? .lost))
                continue
            }
            let duration = Duration.milliseconds(Int64(leaseRequest.leaseMilliseconds))
            if leaseRequest.isDisconnected {
                leases.workers.shortenLease(attempt.id, to: duration, at: now, contactNode: contactNode)
            } else {
                leases.workers.renew(attempt.id, for: duration, at: now, contactNode: contactNode)
            }
            updateLeaseTimer(for: attempt)
            handleAttemptsStarted([attempt], at: now, timestamp: timestamp)
            if !leaseRequest.isDisconnected, leaseRequest.leaseMilliseconds != current.workerLeaseMilliseconds {
                let start = record.startedAt ?? timestamp
                self.record(
                    .started(
                        attempt.id, attempt.token, at: start, workerLeaseMilliseconds: leaseRequest.leaseMilliseconds),
                    in: index)
                leases.workers.recordDurationChange(of: attempt.id, at: ledgers[index].primary.copy.last.sequence)
            }
            if record.isCancelRequested { stopped.append(StoppedLease(lease, .cancelled)) }
        }
        if leaseRequest.listsAllLeases { revokeUnlistedLeases(leaseRequest, timestamp: timestamp) }
        return stopped
    }

    /// The ledgers in which a new duration of one of these leases is not committed yet, so that a failover would lose it.
    public func ledgersWithUncommittedExtensions(of held: [WorkerLease]) -> Set<LedgerID> {
        Set(
            held.map(\.attempt).filter { attempt in
                guard let index = index(of: attempt.ledger), let tracked = leases.workers[attempt.id] else {
                    return false
                }
                return tracked.durationChangeSequence > ledgers[index].primary.committed
            }.map(\.ledger))
    }

    /// Its executor speaks of the attempt: so it has begun, and a worker is there.
    mutating func recordActivity(of attempt: AttemptID, at now: Instant, timestamp: Timestamp) {
        if let duration = leases.workers[attempt.id]?.duration {
            leases.workers.renew(attempt.id, for: duration, at: now, contactNode: nil)
            updateLeaseTimer(for: attempt)
        }
        handleAttemptsStarted([attempt], at: now, timestamp: timestamp)
    }

    func stopReason(for attempt: AttemptID, _ record: TaskRecord) -> StoppedLease.Reason {
        if record.status == .cancelled { return .cancelled }
        return record.lease == nil && record.failure?.type == Self.timeoutType ? .timeout : .lost
    }

    private mutating func revokeUnlistedLeases(_ leaseRequest: WorkerLeaseRequest, timestamp: Timestamp) {
        let held = Set(leaseRequest.held.map(\.attempt))
        for id in leases.workers.tasks(of: leaseRequest.worker) {
            guard let tracked = leases.workers[id], !held.contains(tracked.lease.attempt),
                let index = index(of: tracked.lease.attempt.ledger), let record = ledgers[index].primary.state[id],
                let lease = record.lease, lease.token == tracked.lease.attempt.token
            else { continue }
            // This visit may be older than the grant, and come late by a link that was replaced. Or an answer is still on its way.
            // What must not start twice has to wait until its time has run out.
            if record.spec.delivery == .atMostOnce { continue }
            stopTrackingLease(id, in: index)
            if lease.isStarted {
                interrupt(record, lease, isBlamed: true, in: index, timestamp: timestamp)
            } else {
                revokeUnstartedLease(record, lease, in: index, timestamp: timestamp)
            }
        }
    }

    /// This node could not be asked for a while: no worker is silent for that.
    public mutating func renewAllWorkerLeases(at now: Instant) { leases.workers.renewAll(at: now) }

    /// Workers that are to ask again, by the node at which they were last.
    public mutating func takeWorkersToNotify() -> [(contactNode: NodeName, workers: [NodeName])] {
        leases.workers.takeWorkersToNotify()
    }

    /// Whether a worker of these types may find something.
    public func mayHaveReadyTasks(_ types: Set<String>) -> Bool { !isPaused && ready.hasStartableTask(types) }

    static let timeoutType = "timeout"

    mutating func checkWorkerLease(of record: TaskRecord, in index: Int, at now: Instant, timestamp: Timestamp) {
        guard let tracked = leases.workers.takeDueTimer(of: record.id, at: now), let lease = record.lease,
            lease.token == tracked.lease.attempt.token
        else { return }
        if isPaused {
            // Cut off, perhaps: the worker may be heard of elsewhere.
            leases.workers.postponeDeadlines(record.id, to: now + Limits.pausedLeaseCheckInterval)
            updateLeaseTimer(for: tracked.lease.attempt)
        } else if now < tracked.nextDeadline {
            updateLeaseTimer(for: tracked.lease.attempt)
        } else if tracked.expiresAt <= now {
            // Nobody hears of a beginning that takes the worker down at once. The second time that may be what it was.
            let isBlamed = lease.isStarted || record.unstartedLeases > 0
            interrupt(record, lease, isBlamed: isBlamed, in: index, timestamp: timestamp)
        } else {
            let failure = TaskFailure(
                type: Self.timeoutType,
                message: record.spec.timeoutMessage, isRetryable: true)
            failAttempt(record, lease, failure, by: lease.holder.name, in: index, at: now, timestamp: timestamp)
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
        ensureRecovered(attempt.id, in: index)
        if let record = ledgers[index].primary.state[attempt.id] {
            if ledgers[index].recoveryScan != nil, record.spec.workflow != nil { return false }
            if let lease = record.lease, lease.token == attempt.token {
                guard lease.holder == holder else {
                    // Somebody else has it, and has not said so.
                    whenCommitted(request, in: attempt.ledger)
                    return true
                }
                // Nobody has heard of a beginning that ends at once.
                if report.outcome != .released { handleAttemptsStarted([attempt], at: now, timestamp: lease.at) }
                stopTrackingLease(attempt.id, in: index)
            }
        }
        receive(report, from: holder, at: now, timestamp: timestamp, into: &effects)
        whenCommitted(request, in: attempt.ledger)
        return true
    }

    /// Whether the attempt's own outcome is in the ledger, and not only that somebody took its task.
    public func hasRecordedOutcome(_ attempt: AttemptID) -> Bool {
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
    static let pausedLeaseCheckInterval = Duration.seconds(1)
}
