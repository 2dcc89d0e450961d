public import ApusPrimitives

/// A request for tasks from a node that is stealing work (the thief).
public struct StealRequest: Hashable, Sendable {
    /// The number of tasks that the thief can accept now.
    public var wanted: Int
    /// The lowest priority that the thief accepts.
    public var minimumPriority: Priority

    public init(wanted: Int, minimumPriority: Priority) {
        self.wanted = wanted
        self.minimumPriority = minimumPriority
    }
}

/// Grants tasks to nodes that steal work. Only owners grant tasks, so a stolen task is never stolen again, and it stays
/// in its ledger.
extension TaskOwner {
    /// Returns whether a task of one of these types is ready, even if a limit keeps it from starting.
    public mutating func hasReadyTask(ofTypes types: NameSet) -> Bool {
        scheduler.ready.containsTask(ofTypes: types)
    }

    /// Leases ready tasks to a node that is stealing work (the thief), and returns their number. The tasks are sent to
    /// the thief once their leases are committed. This node remains the owner of the tasks.
    ///
    /// The thief gets at most `maxTasks` tasks and `maxBytes` bytes. Once it has one task per slot, it gets more only
    /// up to `Limits.batchTime` of estimated work per slot.
    ///
    /// The thief gets every second task of the sorted backlog, so that both nodes have the same mix of priorities. This
    /// node keeps the first task, unless that is its only ready task. Tasks that this node cannot run all go to the
    /// thief, up to the limits.
    ///
    /// The thief gets only tasks that have one of `types` (nil means all types) and are in one of `queues` (empty means all queues).
    public mutating func grantTasks(
        to thief: NodeID, thiefSlotCount: Int, maxTasks: Int, minimumPriority: Priority, maxBytes: Int, at now: Instant,
        timestamp: Timestamp, queues: NameSet = [], types: NameSet? = nil
    ) -> Int {
        guard !isPaused, maxTasks > 0 else { return 0 }
        scheduler.expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        var granted: [(ledger: Int, assignment: Assignment)] = []
        var size = 0
        var work = Duration.zero
        func isEligibleForGrant(_ record: TaskRecord) -> Bool {
            record.spec.priority >= minimumPriority && !record.isExpiryDue(at: now)
                && (granted.isEmpty || size + record.cost <= maxBytes)
        }
        func grantNeedsMoreTasks() -> Bool {
            granted.count < maxTasks && (granted.count < thiefSlotCount || work < Limits.batchTime * thiefSlotCount)
        }
        func addToGrant(_ record: TaskRecord, inLedgerAt index: Int) -> Lease {
            size += record.cost
            work += meters.durations.meanDuration(ofTaskType: record.spec.type)
            let assignment = ledgers[index].makeAssignment(forNextAttemptOf: record)
            granted.append((index, assignment))
            return Lease(token: assignment.token, holder: thief, at: timestamp, isStarted: false)
        }
        // This node keeps its highest-ranked task for itself, unless that is its only ready task.
        var keepsNextTask = ownReadyCount > 1
        var isFirst = true
        while grantNeedsMoreTasks(), let taken = scheduler.ready.popTaskOfLocalType(inQueues: queues) {
            guard let (index, record) = readyTask(for: taken) else { continue }
            let runsHere = scheduler.ready.servesLocally(queue: taken.queue)
            let isSuitable =
                !(runsHere && record.isSuspectedPoison) && types?.contains(record.spec.type) != false
                && isEligibleForGrant(record)
            var isGrantable = isSuitable
            // If the stealing node serves all queues, split the tasks alternately between the two nodes. If it serves
            // only some queues, give it every suitable task, because this node might not get to those queues for a long
            // time.
            if runsHere, queues.isEmpty {
                isGrantable = isSuitable && !keepsNextTask
                if isSuitable || isFirst { keepsNextTask.toggle() }
                isFirst = false
            }
            guard isGrantable else {
                kept.append(taken)
                // Stop after skipping many tasks. The remaining tasks rank even lower, and scanning the whole queue for
                // this thief would be too slow.
                if kept.count > granted.count + Limits.grantScanTasks { break }
                continue
            }
            let lease = addToGrant(record, inLedgerAt: index)
            appendLease(lease, of: record, inLedgerAt: index, at: now)
        }
        // A lease may have withdrawn a skipped task of its key, which then must stay out of the ready queue, or may even
        // have admitted it again.
        if usesKeyLimits { for item in kept { scheduler.ready.remove(item) } }
        scheduler.ready.putBack(kept.filter { item in !ledgers.contains { $0.keyLimiter.isHolding(item.id) } })
        while grantNeedsMoreTasks(),
            let item = scheduler.ready.popTaskOfNonLocalType(among: types, inQueues: queues)
        {
            guard let (index, record) = readyTask(for: item) else { continue }
            guard isEligibleForGrant(record) else {
                scheduler.ready.putBack(CollectionOfOne(item))
                break
            }
            let lease = addToGrant(record, inLedgerAt: index)
            appendLease(lease, of: record, inLedgerAt: index, at: now)
        }
        for index in ledgers.indices {
            let assignments = granted.filter { $0.ledger == index }.map(\.assignment)
            if !assignments.isEmpty { ledgers[index].primary.whenCommitted(.grant(assignments, thief)) }
        }
        return granted.count
    }

    /// Records that a remote executor has started these attempts.
    public mutating func recordAttemptsStarted(_ attempts: [AttemptID], at now: Instant, timestamp: Timestamp) {
        for attempt in attempts where lease(of: attempt)?.isStarted == false {
            if let index = ledgerIndex(of: attempt.ledger) {
                appendEvent(.started(attempt.id, attempt.token, at: timestamp), inLedgerAt: index)
            }
        }
    }

    /// Marks the leases of a grant message that may not have arrived. The owner later queries the receiving node for
    /// whether it holds these attempts (rule R6).
    public mutating func markLeasesUnverified(of attempts: [AttemptID]) {
        for attempt in attempts where lease(of: attempt) != nil { leases.unverified[attempt.id] = attempt }
    }

    /// Returns the attempts that must be verified with their executors, grouped by lease holder.
    public func unverifiedLeasesByHolder() -> [(holder: NodeID, attempts: [AttemptID])] {
        var byHolder: [NodeID: [AttemptID]] = [:]
        for attempt in leases.unverified.values {
            if let holder = lease(of: attempt)?.holder { byHolder[holder, default: []].append(attempt) }
        }
        return byHolder.indexSorted { $0.key < $1.key }.map { ($0.key, $0.value.indexSorted { $0.id < $1.id }) }
    }

    /// Returns the lease of an attempt, or nil if the attempt is no longer the current one.
    func lease(of attempt: AttemptID) -> Lease? {
        guard let index = ledgerIndex(of: attempt.ledger),
            let lease = ledgers[index].primary.state.tasks.withRecord(attempt.id, { $0.lease }) ?? nil,
            lease.token == attempt.token
        else { return nil }
        return lease
    }

    /// Applies an executor's response about which attempts it holds. The tasks of the missing attempts can be leased
    /// again, because the executor now rejects those attempts' tokens.
    public mutating func applyLeaseVerification(
        confirmed held: [AttemptID], notHeld missing: [AttemptID], timestamp: Timestamp
    ) {
        for attempt in held { leases.markVerified(attempt) }
        for attempt in missing {
            leases.markVerified(attempt)
            guard let index = ledgerIndex(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
    }
}

extension Limits {
    /// Limits the scan for tasks to grant to a stealing node: the scan stops once it has skipped this many more tasks
    /// than it has granted.
    public static let grantScanTasks = 64
}
