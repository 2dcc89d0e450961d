public import ApusPrimitives

/// A thief's request for tasks.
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
    /// Leases ready tasks to a thief, and returns their number. The grant is sent once its leases are committed.
    ///
    /// A grant has at most `limit` tasks and `bytes` bytes. Beyond one task for each of the thief's `slots`, it has at
    /// most `Limits.batchTime` of estimated work per slot. The thief gets every second task of the sorted backlog, so
    /// that both nodes keep the same mix of priorities. This node keeps its next task unless that is its only one.
    ///
    /// The thief gets only types that it `serves`, from its `queues` (empty means all). Tasks that this node cannot run
    /// are all granted, up to the limits. This node remains the owner of the granted tasks.
    public mutating func grantTasks(
        to thief: NodeID, slots: Int, limit: Int, minimumPriority: Priority, bytes: Int, at now: Instant,
        timestamp: Timestamp, queues: [String] = [], serves: (String) -> Bool = { _ in true }
    ) -> Int {
        guard !isPaused, limit > 0 else { return 0 }
        scheduler.expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        var granted: [(ledger: Int, assignment: Assignment)] = []
        var size = 0
        var work = Duration.zero
        func isEligibleForGrant(_ record: TaskRecord) -> Bool {
            record.spec.priority >= minimumPriority && record.expires.map { $0 > now } ?? true
                && (granted.isEmpty || size + record.cost <= bytes)
        }
        func grantNeedsMoreTasks() -> Bool {
            granted.count < limit && (granted.count < slots || work < Limits.batchTime * slots)
        }
        func addToGrant(_ record: TaskRecord, in index: Int) -> Lease {
            size += record.cost
            work += meters.durations.meanDuration(ofType: record.spec.type)
            let assignment = ledgers[index].makeAssignment(record)
            granted.append((index, assignment))
            return Lease(token: assignment.token, holder: thief, at: timestamp, isStarted: false)
        }
        // Keep the first task, unless it is the only ready task.
        var keepsNextTask = ownReadyCount > 1
        var isFirst = true
        while grantNeedsMoreTasks(), let taken = scheduler.ready.popTaskOfLocalType(in: queues) {
            guard let (index, record) = readyTask(for: taken) else { continue }
            let runsHere = scheduler.ready.servesLocally(queue: taken.queue)
            let isSuitable =
                !(runsHere && record.isSuspectedPoison) && serves(record.spec.type) && isEligibleForGrant(record)
            var isGrantable = isSuitable
            // Keep no tasks from a thief that serves only some queues, because those tasks may be far from the head of
            // this node's queue.
            if runsHere, queues.isEmpty {
                isGrantable = isSuitable && !keepsNextTask
                if isSuitable || isFirst { keepsNextTask.toggle() }
                isFirst = false
            }
            guard isGrantable else {
                kept.append(taken)
                // The remaining tasks rank even lower, so do not scan the whole queue for a thief that none of them
                // suits.
                if kept.count > granted.count + Limits.grantScanTasks { break }
                continue
            }
            let lease = addToGrant(record, in: index)
            self.appendEvent(.leased(record.id, lease), in: index)
            scheduler.consumeCredit(forQueue: record.spec.queue)
        }
        scheduler.ready.putBack(kept)
        while grantNeedsMoreTasks(), let item = scheduler.ready.popTaskOfNonLocalType(in: queues, where: serves) {
            guard let (index, record) = readyTask(for: item) else { continue }
            guard isEligibleForGrant(record) else {
                scheduler.ready.putBack(CollectionOfOne(item))
                break
            }
            let lease = addToGrant(record, in: index)
            self.appendEvent(.leased(record.id, lease), in: index)
            scheduler.consumeCredit(forQueue: record.spec.queue)
        }
        for index in ledgers.indices {
            let assignments = granted.filter { $0.ledger == index }.map(\.assignment)
            if !assignments.isEmpty { ledgers[index].primary.whenCommitted(.grant(assignments, thief)) }
        }
        meters.counters.granted += UInt64(granted.count)
        return granted.count
    }

    /// Marks the leases of a grant that may not have arrived, so that they are verified with the thief (rule R6).
    public mutating func handleGrantFailure(_ attempts: [AttemptID]) {
        for attempt in attempts where lease(of: attempt) != nil { leases.unverified[attempt.id] = attempt }
    }

    /// Returns the attempts that must be verified with their executors, grouped by lease holder.
    public func unverifiedLeasesByHolder() -> [(holder: NodeID, attempts: [AttemptID])] {
        var byHolder: [NodeID: [AttemptID]] = [:]
        for attempt in leases.unverified.values {
            if let holder = lease(of: attempt)?.holder { byHolder[holder, default: []].append(attempt) }
        }
        return byHolder.sorted { $0.key < $1.key }.map { ($0.key, $0.value.sorted { $0.id < $1.id }) }
    }

    /// Returns the lease of an attempt, or nil if the attempt is no longer the current one.
    func lease(of attempt: AttemptID) -> Lease? {
        guard let index = ledgerIndex(of: attempt.ledger),
            let lease = ledgers[index].primary.state.tasks.withRecord(attempt.id, { $0.lease }) ?? nil,
            lease.token == attempt.token
        else { return nil }
        return lease
    }

    /// Handles an executor's response to a lease verification. The executor now rejects the tokens of the missing
    /// attempts, so their tasks can be leased again.
    public mutating func handleLeaseVerification(
        confirmed held: [AttemptID], notHeld missing: [AttemptID], at now: Instant, timestamp: Timestamp
    ) {
        for attempt in held { leases.markVerified(attempt) }
        for attempt in missing {
            leases.markVerified(attempt)
            guard let index = ledgerIndex(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            interruptAttempt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
    }
}

extension Limits {
    /// The number of ready tasks that a grant may skip, beyond the number that it grants.
    public static let grantScanTasks = 64
}
