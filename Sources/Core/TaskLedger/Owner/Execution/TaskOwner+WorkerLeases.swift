public import ApusPrimitives

/// Leases tasks to workers: users' programs that request tasks from nodes and are not cluster members.
///
/// A lease is between the worker and the task's owner. The worker's contact node only forwards messages, so its failure
/// does not affect the lease.
///
/// | The lease ends because | Result |
/// | --- | --- |
/// | the worker reports an outcome | the same as for a node (see `TaskOwner.receive`) |
/// | the worker releases it | the attempt is interrupted if the worker had listed it, unless the report says that it never started |
/// | the grant does not reach the worker's node | that node revokes it, and it is no attempt |
/// | the worker sends nothing for the lease duration | the attempt is interrupted |
/// | the attempt exceeds its timeout | as on a node, the attempt is told to stop, and fails once it has, or after a grace period |
/// | the worker lists all its leases without this one | the attempt is interrupted if the worker had listed it before; otherwise it never started |
///
/// The owner reports an expired or cancelled lease to the worker's last known node, which passes the notice on in the
/// worker's current or next lease request. A worker that has moved to another node is notified there within 2 s.
extension TaskOwner {
    // MARK: Granting leases

    /// Leases the highest-ranked matching tasks to a worker. The leases must be committed before the worker receives
    /// them, and do not expire until `recordDelivery` is called.
    ///
    /// - Parameter holder: The worker's name, with a new generation for this grant.
    /// - Returns: The new leases. Those after the first `leaseRequest.wanted` are prefetched.
    public mutating func leaseTasks(
        for leaseRequest: WorkerLeaseRequest, as holder: NodeID, via contactNode: NodeName, maxBytes: Int,
        at now: Instant,
        timestamp: Timestamp
    ) -> [Assignment] {
        guard !isPaused, leaseRequest.isLeasing else { return [] }
        scheduler.expireCredits(at: now)
        let wanted = FilteredReadyQueue.WorkerFilter(
            types: leaseRequest.taskTypes, queues: leaseRequest.queues)
        var assignments: [Assignment] = []
        var size = 0
        var limit = Int(leaseRequest.wanted) + Int(leaseRequest.prefetch)
        func fitsResponse(_ record: TaskRecord) -> Bool {
            // Prefetching ends at the first task that does not qualify, so that no later task overtakes it.
            if assignments.count >= leaseRequest.wanted, !mayPrefetch(record, at: now) {
                limit = assignments.count
            }
            return assignments.count < limit && (assignments.isEmpty || size + record.cost <= maxBytes)
        }
        func leaseTask(_ record: TaskRecord, inLedgerAt index: Int) {
            size += record.cost
            var assignment = ledgers[index].makeAssignment(forNextAttemptOf: record)
            var lease = Lease(
                token: assignment.token, holder: holder, at: timestamp, isStarted: leaseRequest.isFixed,
                workerLeaseMilliseconds: leaseRequest.leaseMilliseconds)
            if leaseRequest.isFixed {
                lease.deadline = now + .milliseconds(Int64(leaseRequest.leaseMilliseconds))
                assignment.firstLeasedAt = record.firstLeasedAt ?? timestamp
            }
            assignment.maxRunning = record.maxRunningOnWorker
            // Further tasks would only wait in the worker, while other workers could run them.
            if let most = assignment.maxRunning { limit = min(limit, Int(most)) }
            appendLease(lease, of: record, inLedgerAt: index, at: now)
            trackWorkerLease(
                lease, of: assignment.attempt, spec: record.spec, at: now, contactNode: contactNode,
                isPrefetched: assignments.count >= leaseRequest.wanted)
            assignments.append(assignment)
        }
        func exceedsSortKeyLimit(_ item: ReadyQueue.Item) -> Bool {
            leaseRequest.sortKeyLimit.map { scheduler.ready.sortKey(of: item) > $0 + Limits.offerAge * 2 } ?? false
        }
        func leaseIfReady(_ item: ReadyQueue.Item) -> Bool {
            guard let (index, record) = readyTask(for: item), !record.isExpiryDue(at: now),
                fitsResponse(record),
                scheduler.ready.tryRemoveOutOfOrder(item, matching: wanted)
            else { return false }
            leaseTask(record, inLedgerAt: index)
            return true
        }
        var unavailable: [ReadyQueue.Item] = []
        for id in leaseRequest.preferredTasks where assignments.count < limit {
            guard let index = ledgerIndex(of: id), let record = ledgers[index].primary.state[id] else { continue }
            let preferred = readyQueueItem(for: record, in: ledgers[index].primary.id)
            // The worker's node skips a task that it has selected for another request, but that request may have failed
            // to prefetch it.
            if let oldest = scheduler.ready.oldestItem(inSameFairnessFlowAs: preferred),
                oldest.enqueuedAt + Limits.offerAge * 2 < preferred.enqueuedAt, leaseIfReady(oldest)
            {
                continue
            }
            if !leaseIfReady(preferred) { unavailable.append(preferred) }
        }
        // A preferred task is unavailable if another node requested it first. Lease another task with the same fairness
        // key instead. That key is next in the cluster-wide fair order, even if it is not next on this node.
        for preferred in unavailable where assignments.count < limit {
            // Use a replacement task only if it has the same priority as the task that this node would lease next.
            // Between different priorities, the order depends on task age and not on fairness keys.
            guard let next = scheduler.ready.oldestItem(inSameFairnessFlowAs: preferred),
                next.priority == scheduler.ready.nextItem(matching: wanted)?.priority
            else {
                continue
            }
            // Skip a replacement task that is much newer than the preferred task, because another owner may have older
            // tasks with the same fairness key.
            if !exceedsSortKeyLimit(next) || next.enqueuedAt <= preferred.enqueuedAt + Limits.offerAge {
                _ = leaseIfReady(next)
            }
        }
        while assignments.count < limit, let item = scheduler.ready.popNextTask(matching: wanted) {
            guard let (index, record) = readyTask(for: item) else { continue }
            if record.isExpiryDue(at: now) {
                // Popping the item charged its queue and fairness key for one task. Put the item back to undo that
                // charge, because the expired task will not run.
                scheduler.ready.putBack(CollectionOfOne(item))
                cancelOrExpire(record, as: .expired, inLedgerAt: index, timestamp: timestamp)
                continue
            }
            guard fitsResponse(record), !exceedsSortKeyLimit(item) else {
                scheduler.ready.putBack(CollectionOfOne(item))
                break
            }
            leaseTask(record, inLedgerAt: index)
        }
        return assignments
    }

    /// Returns whether a task may be leased to a worker that has no free slot for it yet. The worker returns such a
    /// task if it does not start within a fraction of a second, and may die before it starts.
    ///
    /// - An at-most-once task would fail with the worker, although it never ran.
    /// - A task with an earlier lease would be suspected of crashing the worker (`enforceWorkerLeaseDeadlines`).
    /// - A task of a limited queue or type would use up the limit while it waits.
    /// - A task with a very short timeout could time out while it waits, because some workers count from its receipt.
    /// - A task that is about to expire could start too late.
    func mayPrefetch(_ record: TaskRecord, at now: Instant) -> Bool {
        record.attempts == 0 && record.spec.delivery == .atLeastOnce && !scheduler.isLimited(record.spec)
            && record.spec.timeout >= Limits.prefetchTimeoutMilliseconds
            && record.expires.map { $0 - now >= Limits.prefetchExpiryMargin } ?? true
    }

    /// Emits an `accepted` effect for `requestID` once all current entries of the ledger are committed, or an
    /// `unconfirmed` effect if this node loses the ledger first.
    public mutating func acknowledgeAfterCommit(requestID: UInt64, in ledger: LedgerID) {
        guard let index = ledgerIndex(of: ledger) else { return }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
    }

    // MARK: Tracking leases

    /// - Parameter isPrefetched: Nil unless the lease is being granted.
    mutating func trackWorkerLease(
        _ lease: Lease, of attempt: AttemptID, spec: TaskSpec, at now: Instant, contactNode: NodeName? = nil,
        isPrefetched: Bool? = nil
    ) {
        guard let duration = lease.workerLeaseMilliseconds else { return }
        var tracked = WorkerLeaseTracker.TrackedLease(
            lease: WorkerLease(attempt: attempt, holder: lease.holder), duration: .milliseconds(Int64(duration)),
            expiresAt: now + .milliseconds(Int64(duration)), attemptDeadline: now + .milliseconds(Int64(spec.timeout)),
            contactNode: contactNode, awaitsDelivery: isPrefetched != nil)
        tracked.isPrefetched = isPrefetched == true
        tracked.awaitsStart = !lease.isStarted && (isPrefetched ?? (spec.delivery == .atLeastOnce))
        if let deadline = lease.deadline {
            (tracked.isFixed, tracked.expiresAt, tracked.attemptDeadline, tracked.contactNode) = (
                true, deadline, deadline, nil
            )
        }
        leases.workers.startTracking(tracked)
        updateLeaseTimer(for: attempt)
    }

    /// Starts the deadlines of leases that are being sent to their holder, which gets their full duration and timeout
    /// however long the commit and the payloads took.
    ///
    /// - Returns: Whether an entry or a timer has changed.
    @discardableResult
    public mutating func recordDelivery(of assignments: [Assignment], grantedAt: Instant, at now: Instant) -> Bool {
        let isDelayed = now - grantedAt > Limits.negligibleDeliveryDelay
        var hasChanged = false
        for assignment in assignments {
            guard let tracked = leases.workers.markDelivered(assignment.attempt), isDelayed || tracked.timer == nil
            else { continue }
            hasChanged = true
            if !tracked.isFixed {
                leases.workers.restartDeadlines(
                    of: assignment.attempt, timeout: .milliseconds(Int64(assignment.spec.timeout)), at: now)
            } else if isDelayed, let index = ledgerIndex(of: assignment.ledger), let record = task(assignment.id),
                let lease = record.lease
            {
                changeDeadline(ofFixedLease: lease, of: record, to: now + tracked.duration, inLedgerAt: index, at: now)
            }
            updateLeaseTimer(for: assignment.attempt)
        }
        return hasChanged
    }

    private mutating func updateLeaseTimer(for attempt: AttemptID) {
        guard let index = ledgerIndex(of: attempt.ledger), let change = leases.workers.rescheduleTimer(of: attempt.id)
        else {
            return
        }
        if let old = change.from { removeTimer(at: old, for: attempt.id, inLedgerAt: index) }
        ledgers[index].setTimer(at: change.to, for: attempt.id)
    }

    /// Stops tracking a worker's lease and cancels its timer, without notifying the worker.
    mutating func stopTrackingLease(of id: TaskID, inLedgerAt index: Int) {
        if let timer = leases.workers.removeLeaseReturningTimer(of: id) {
            removeTimer(at: timer, for: id, inLedgerAt: index)
        }
    }

    /// Renews the leases that a worker lists in its request. If the request declares that list complete, also revokes
    /// the worker's leases that are missing from the list.
    ///
    /// - Returns: The leases whose attempts the worker should stop.
    public mutating func renewLeases(
        for leaseRequest: WorkerLeaseRequest, via contactNode: NodeName, at now: Instant, timestamp: Timestamp
    ) -> [StoppedLease] {
        var stopped: [StoppedLease] = []
        for (position, lease) in leaseRequest.listed.enumerated() {
            let attempt = lease.attempt
            guard let index = ledgerIndex(knowing: attempt) else { continue }
            recoverTaskIfNotYetScanned(attempt.id, inLedgerAt: index)
            let record = ledgers[index].primary.state[attempt.id]
            guard let record, let current = record.lease, current.token == attempt.token, current.holder == lease.holder
            else {
                stopped.append(StoppedLease(lease, record.map { stopReason(for: attempt, task: $0) } ?? .lost))
                continue
            }
            guard current.deadline == nil else {
                if !leaseRequest.isDisconnected {
                    changeDeadline(
                        ofFixedLease: current, of: record,
                        to: now + .milliseconds(Int64(leaseRequest.leaseMilliseconds)), inLedgerAt: index, at: now)
                }
                continue
            }
            let duration = Duration.milliseconds(Int64(leaseRequest.leaseMilliseconds))
            guard !leaseRequest.isDisconnected else {
                leases.workers.shortenLease(of: attempt.id, to: duration, at: now, contactNode: contactNode)
                updateLeaseTimer(for: attempt)
                // The list includes the leases of the worker's last response. Presume that they have started, because
                // one may have crashed the worker, unless a wrong guess would break a promise.
                if record.spec.delivery == .atLeastOnce, leases.workers[attempt.id]?.mayBeUnstarted != true {
                    recordWorkerStart(of: attempt, at: now, timestamp: timestamp)
                    updateLeaseTimer(for: attempt)
                }
                continue
            }
            leases.workers.renewLease(of: attempt.id, for: duration, at: now, contactNode: contactNode)
            let isWaiting = position >= leaseRequest.held.count && !current.isStarted
            if isWaiting {
                leases.workers.markWaiting(attempt.id)
            } else {
                recordWorkerStart(of: attempt, at: now, timestamp: timestamp)
            }
            updateLeaseTimer(for: attempt)
            if !isWaiting, leaseRequest.leaseMilliseconds != current.workerLeaseMilliseconds {
                let start = task(attempt.id)?.startedAt ?? timestamp
                self.appendEvent(
                    .started(
                        attempt.id, attempt.token, at: start, workerLeaseMilliseconds: leaseRequest.leaseMilliseconds),
                    inLedgerAt: index)
                leases.workers.recordDurationChange(
                    of: attempt.id, atEntrySequence: ledgers[index].primary.copy.last.sequence)
            }
            if record.isCancelRequested {
                stopped.append(StoppedLease(lease, .cancelled))
            } else if leases.workers.hasTimedOut(attempt.id) {
                stopped.append(StoppedLease(lease, .timeout))
            }
        }
        if leaseRequest.listsAllLeases {
            revokeLeasesNotListed(in: leaseRequest, via: contactNode, at: now, timestamp: timestamp)
        }
        return stopped
    }

    /// Returns whether this node can tell if these leases are valid.
    public func knowsLeases(_ held: [WorkerLease]) -> Bool {
        held.allSatisfy { ledgerIndex(knowing: $0.attempt) != nil }
    }

    /// Returns the index of the attempt's ledger, or nil if this node does not own the ledger. Also nil for an attempt of
    /// a later term, which a successor has granted: this node would report that valid lease as lost.
    func ledgerIndex(knowing attempt: AttemptID) -> Int? {
        ledgerIndex(of: attempt.ledger).flatMap { attempt.token.term <= ledgers[$0].primary.term ? $0 : nil }
    }

    /// Returns the ledgers that have an uncommitted change to the duration of one of these leases. A failover of such a
    /// ledger would lose the change.
    public func ledgersWithUncommittedDurationChanges(of held: [WorkerLease]) -> Set<LedgerID> {
        Set(
            held.map(\.attempt).filter { attempt in
                guard let index = ledgerIndex(of: attempt.ledger), let tracked = leases.workers[attempt.id] else {
                    return false
                }
                return tracked.durationChangeSequence > ledgers[index].primary.committed
            }.map(\.ledger))
    }

    /// Handles any message from an attempt's executor: marks the attempt as started, and renews a worker's lease.
    mutating func recordExecutorActivity(of attempt: AttemptID, at now: Instant, timestamp: Timestamp) {
        guard let tracked = leases.workers[attempt.id], !tracked.isFixed else {
            return recordAttemptsStarted([attempt], at: now, timestamp: timestamp)
        }
        leases.workers.renewLease(of: attempt.id, for: tracked.duration, at: now, contactNode: nil)
        recordWorkerStart(of: attempt, at: now, timestamp: timestamp)
        updateLeaseTimer(for: attempt)
    }

    /// Records the start of a worker's attempt, unless it is already recorded. A worker starts a task when it receives
    /// it, but the owner may learn of that seconds later. Only a task that was reported as waiting starts now.
    private mutating func recordWorkerStart(of attempt: AttemptID, at now: Instant, timestamp: Timestamp) {
        guard let lease = lease(of: attempt), !lease.isStarted else { return }
        let timeout = Duration.milliseconds(Int64(task(attempt.id)?.spec.timeout ?? 0))
        let wasWaiting = leases.workers.recordStart(of: attempt, timeout: timeout, at: now)
        recordAttemptsStarted([attempt], at: now, timestamp: wasWaiting ? timestamp : lease.at)
    }

    func stopReason(for attempt: AttemptID, task record: TaskRecord) -> StoppedLease.Reason {
        if record.status == .cancelled { return .cancelled }
        return record.failure(ofAttempt: attempt.token)?.type == TaskFailure.timeout ? .timeout : .lost
    }

    private mutating func revokeLeasesNotListed(
        in leaseRequest: WorkerLeaseRequest, via contactNode: NodeName, at now: Instant, timestamp: Timestamp
    ) {
        let held = Set(leaseRequest.held.map(\.attempt))
        for id in leases.workers.tasks(of: leaseRequest.worker) {
            guard let tracked = leases.workers[id], !held.contains(tracked.lease.attempt),
                leaseRequest.listedLedgers?.contains(tracked.lease.attempt.ledger) != false,
                let index = ledgerIndex(of: tracked.lease.attempt.ledger),
                let record = ledgers[index].primary.state[id],
                let lease = record.lease, lease.token == tracked.lease.attempt.token
            else { continue }
            guard tracked.timedOutAt == nil else {
                stopTrackingLease(of: id, inLedgerAt: index)
                failTimedOutAttempt(of: record, lease: lease, inLedgerAt: index, at: now, timestamp: timestamp)
                continue
            }
            // The worker did not list this lease, but may still receive it or may have received it after sending the
            // list. An at-most-once task must not run twice, so leave its lease in place until it expires.
            // That is soon if the worker has said that it is exiting.
            if record.spec.delivery == .atMostOnce {
                guard leaseRequest.isDisconnected else { continue }
                let duration = Duration.milliseconds(Int64(leaseRequest.leaseMilliseconds))
                leases.workers.shortenLease(
                    of: id, to: duration, at: now, contactNode: tracked.contactNode ?? contactNode)
                updateLeaseTimer(for: tracked.lease.attempt)
                continue
            }
            stopTrackingLease(of: id, inLedgerAt: index)
            if lease.isStarted {
                interruptAttempt(
                    of: record, lease: lease, countsAgainstTask: true, inLedgerAt: index, timestamp: timestamp)
            } else {
                revokeUnstartedLease(
                    of: record, lease: lease, isReturned: false, inLedgerAt: index, timestamp: timestamp)
            }
        }
    }

    /// Gives the workers back a period in which they may have been unable to reach this node. Restarting the leases
    /// instead would let frequent short outages keep the lease of a dead worker forever.
    public mutating func extendWorkerLeases(by outage: Duration, at now: Instant) {
        leases.workers.extendAll(by: outage, at: now)
    }

    /// Removes and returns the workers that must be notified of a changed lease, grouped by contact node.
    public mutating func takeWorkersToNotify() -> [(contactNode: NodeName, workers: [NodeName])] {
        leases.workers.takeWorkersToNotify()
    }

    mutating func enforceWorkerLeaseDeadlines(
        of record: TaskRecord, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        guard let tracked = leases.workers.takeLeaseIfTimerIsDue(of: record.id, at: now), let lease = record.lease,
            lease.token == tracked.lease.attempt.token, !tracked.awaitsDelivery
        else { return }
        if tracked.isFixed {
            interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        } else if isPaused {
            // A paused node may be partitioned, while the worker renews the lease with a new owner.
            leases.workers.postponeDeadlines(of: record.id, to: now + Limits.pausedLeaseCheckInterval)
            updateLeaseTimer(for: tracked.lease.attempt)
        } else if now < tracked.nextDeadline {
            updateLeaseTimer(for: tracked.lease.attempt)
        } else if tracked.timedOutAt != nil {
            failTimedOutAttempt(of: record, lease: lease, inLedgerAt: index, at: now, timestamp: timestamp)
        } else if tracked.expiresAt <= now || Self.wouldHaveExpired(lease, of: record) {
            let isBlamed = lease.isStarted || record.hasUnreportedLease && !tracked.isWaiting
            interruptAttempt(
                of: record, lease: lease, countsAgainstTask: isBlamed, inLedgerAt: index, timestamp: timestamp)
        } else {
            // The attempt keeps its lease while it stops, so that its key's next task and its own retry do not overlap it.
            leases.workers.requestStopAfterTimeout(of: record.id, at: now)
            updateLeaseTimer(for: tracked.lease.attempt)
        }
    }

    private mutating func failTimedOutAttempt(
        of record: TaskRecord, lease: Lease, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        failAttempt(
            of: record, lease: lease, failure: record.spec.timeoutFailure(), by: lease.holder.name, inLedgerAt: index,
            at: now, timestamp: timestamp)
    }

    /// Returns whether a lease whose attempt has timed out would have expired first, had a pause of its owner not
    /// extended it. The worker never reported a start, so it may have died before that, and no retry is used.
    private static func wouldHaveExpired(_ lease: Lease, of record: TaskRecord) -> Bool {
        !lease.isStarted && lease.workerLeaseMilliseconds.map { $0 <= record.spec.timeout } == true
    }
}

extension Limits {
    /// The maximum number of leases that one worker may hold.
    public static let leasesPerWorker = 1000
    /// The maximum number of distinct task types that the workers of a cluster may serve.
    public static let workerTypes = 1000
    /// The maximum number of queues that a worker may list in a request.
    public static let queuesPerWorker = 100
    /// The maximum number of tasks that a worker can prefetch in one request.
    public static let prefetchTasks = 100
    /// The delay of a grant up to which its deadlines are left unchanged, which saves work for each task.
    public static let negligibleDeliveryDelay = Duration.milliseconds(50)
    /// A task is not prefetched if it expires within this time.
    static let prefetchExpiryMargin = Duration.seconds(1)
    /// A task is not prefetched if its timeout is shorter.
    static let prefetchTimeoutMilliseconds: UInt32 = 1000
    /// The time by which a paused owner postpones the deadlines of a worker's lease at each check. An owner is paused
    /// while it is draining or has lost its permit to start tasks.
    static let pausedLeaseCheckInterval = Duration.seconds(1)
    /// How long a timed-out attempt keeps its lease unless its worker renews it. A worker that polls does so within 2 s.
    public static let timeoutNoticePeriod = Duration.milliseconds(2500)
    /// How long a timed-out attempt keeps its lease at most. The Python worker kills a function after 5 s.
    public static let timeoutGracePeriod = Duration.seconds(10)
}
