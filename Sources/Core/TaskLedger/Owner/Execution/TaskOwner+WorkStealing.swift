public import ApusPrimitives

/// What a thief asked for.
public struct StealRequest: Hashable, Sendable {
    /// How many tasks it would take now.
    public var wanted: Int
    /// Only tasks of at least this priority.
    public var minimumPriority: Priority

    public init(wanted: Int, minimumPriority: Priority) {
        self.wanted = wanted
        self.minimumPriority = minimumPriority
    }
}

/// Grants tasks to nodes that steal work. Only owners grant tasks, so a stolen task is never stolen again, and it stays
/// in its ledger.
extension TaskOwner {
    /// Grants up to `limit` tasks, `bytes` of payload and, beyond a task for each of its `slots`, `Limits.batchTime` of work to
    /// `thief`: every second one of the sorted backlog, so that both
    /// keep the same mix of priorities, and never the one that this node starts next while there is another. The grant goes
    /// out when its leases are committed. Returns how many were granted.
    ///
    /// A thief gets only what it `serves` in its `queues` (none: all); of what this node cannot run itself, all that it can carry.
    ///
    /// Ownership stays here: a steal moves work, not responsibility.
    public mutating func grantTasks(
        to thief: NodeID, slots: Int, limit: Int, minimumPriority: Priority, bytes: Int, at now: Instant,
        timestamp: Timestamp, queues: [String] = [], serves: (String) -> Bool = { _ in true }
    ) -> Int {
        guard !isPaused, limit > 0 else { return 0 }
        expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        var granted: [(ledger: Int, assignment: Assignment)] = []
        var size = 0
        var work = Duration.zero
        func isEligible(_ record: TaskRecord) -> Bool {
            record.spec.priority >= minimumPriority && record.expires.map { $0 > now } ?? true
                && (granted.isEmpty || size + record.cost <= bytes)
        }
        func wantsMore() -> Bool { granted.count < limit && (granted.count < slots || work < Limits.batchTime * slots) }
        func addToGrant(_ record: TaskRecord, in index: Int) -> Lease {
            size += record.cost
            work += meters.durations.mean(of: record.spec.type)
            let assignment = makeAssignment(record, in: index)
            granted.append((index, assignment))
            return Lease(token: assignment.token, holder: thief, at: timestamp, isStarted: false)
        }
        // With a single ready task there is no other to keep.
        var keepsNextTask = ownReadyCount > 1
        var isFirst = true
        while wantsMore(), let taken = ready.popLocalType(in: queues) {
            guard let (index, record) = readyTask(for: taken) else { continue }
            let runsHere = ready.servesLocally(queue: taken.queue)
            let isSuitable = !(runsHere && record.isSuspectedPoison) && serves(record.spec.type) && isEligible(record)
            var isGrantable = isSuitable
            // What a thief of some queues is shown may be far from its turn here, so nothing of it is kept.
            if runsHere, queues.isEmpty {
                isGrantable = isSuitable && !keepsNextTask
                if isSuitable || isFirst { keepsNextTask.toggle() }
                isFirst = false
            }
            guard isGrantable else {
                kept.append(taken)
                // The rest of the queue is worse still; do not walk all of it for a thief that wants what is not there.
                if kept.count > granted.count + Limits.grantScanTasks { break }
                continue
            }
            let lease = addToGrant(record, in: index)
            self.record(.leased(record.id, lease), in: index)
            useCredit(record.spec.queue)
        }
        ready.putBack(kept)
        while wantsMore(), let item = ready.popNonLocalType(in: queues, where: serves) {
            guard let (index, record) = readyTask(for: item) else { continue }
            guard isEligible(record) else {
                ready.putBack(CollectionOfOne(item))
                break
            }
            let lease = addToGrant(record, in: index)
            self.record(.leased(record.id, lease), in: index)
            useCredit(record.spec.queue)
        }
        for index in ledgers.indices {
            let assignments = granted.filter { $0.ledger == index }.map(\.assignment)
            if !assignments.isEmpty { ledgers[index].primary.whenCommitted(.grant(assignments, thief)) }
        }
        meters.counters.granted += UInt64(granted.count)
        return granted.count
    }

    /// Nobody knows whether the grant arrived: the thief will be asked (rule R6).
    public mutating func handleGrantFailure(_ attempts: [AttemptID]) {
        for attempt in attempts where lease(of: attempt) != nil { leases.unverified[attempt.id] = attempt }
    }

    /// What to ask of whom.
    public func unverifiedLeasesByHolder() -> [(holder: NodeID, attempts: [AttemptID])] {
        var byHolder: [NodeID: [AttemptID]] = [:]
        for attempt in leases.unverified.values {
            if let holder = lease(of: attempt)?.holder { byHolder[holder, default: []].append(attempt) }
        }
        return byHolder.sorted { $0.key < $1.key }.map { ($0.key, $0.value.sorted { $0.id < $1.id }) }
    }

    /// The lease of an attempt, if it is still the current one.
    func lease(of attempt: AttemptID) -> Lease? {
        guard let index = index(of: attempt.ledger),
            let lease = ledgers[index].primary.state.tasks.withRecord(attempt.id, { $0.lease }) ?? nil,
            lease.token == attempt.token
        else { return nil }
        return lease
    }

    /// The executor's answer to `askHolds`: those it does not hold were barred there, so they can be given to others.
    public mutating func handleLeaseVerification(
        confirmed held: [AttemptID], notHeld missing: [AttemptID], at now: Instant, timestamp: Timestamp
    ) {
        for attempt in held { leases.markVerified(attempt) }
        for attempt in missing {
            leases.markVerified(attempt)
            guard let index = index(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            interrupt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
    }
}

extension Limits {
    /// Ready tasks that are looked at and kept while a grant is made up.
    public static let grantScanTasks = 64
}
