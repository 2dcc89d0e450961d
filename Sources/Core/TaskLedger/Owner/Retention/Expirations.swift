public import ApusPrimitives

/// The finished tasks of one ledger, ordered by the expiry of their `resultTTL`. Dead letters have their own lifetime.
///
/// The index exists only in memory, and a new owner rebuilds it from the records.
struct Expirations: Sendable {
    private struct Entry: Ordered, Comparable {
        var at: Timestamp
        var id: TaskID
        var key: Entry { self }
        static func < (a: Entry, b: Entry) -> Bool { (a.at, a.id) < (b.at, b.id) }
    }

    private var entries = SortedChunks<Entry>()  // Bound: one entry per task of the ledger.
    /// Expired steps that stay as long as their workflow does, by workflow.
    private var deferred: [TaskID: [TaskID]] = [:]  // Bound: one entry per task of the ledger.
    /// Expired steps whose workflow has been evicted.
    private var released: [TaskID] = []

    func hasDue(by time: Timestamp) -> Bool { !released.isEmpty || entries.first.map { $0.at <= time } ?? false }

    mutating func add(_ id: TaskID, at time: Timestamp) { entries.insertIfAbsent(Entry(at: time, id: id)) }
    mutating func remove(_ id: TaskID, at time: Timestamp) { entries.remove(Entry(at: time, id: id)) }
    mutating func add(_ step: TaskID, after workflow: TaskID) { deferred[workflow, default: []].append(step) }
    mutating func releaseSteps(of workflow: TaskID) { released += deferred.removeValue(forKey: workflow) ?? [] }

    mutating func popDue(by time: Timestamp) -> TaskID? {
        hasDue(by: time) ? released.popLast() ?? entries.popFirst()?.id : nil
    }
}

extension TaskOwner {
    /// Evicts up to `tasksPerStep` outcomes per ledger whose `resultTTL` has expired. Call this periodically.
    public mutating func evictExpiredOutcomes(wallClock: Timestamp) {
        for index in ledgers.indices where ledgers[index].recoveryScan == nil {
            var remaining = settings.tasksPerStep
            var postponed: [TaskID] = []
            defer { for id in postponed { ledgers[index].expirations.add(id, at: wallClock) } }
            while remaining > 0, let id = ledgers[index].expirations.popDue(by: wallClock) {
                remaining -= 1
                // A postponed task may have been retried or evicted in the meantime.
                guard let record = ledgers[index].primary.state[id], let end = record.retainedUntil, end <= wallClock
                else { continue }
                if let root = record.spec.workflow?.workflow, root != id, ledgers[index].primary.state.contains(root) {
                    ledgers[index].expirations.add(id, after: root)
                } else if !isVisible(record) || record.hasPendingCallback || parents.isAwaited(id) {
                    postponed.append(id)
                } else {
                    evict(record, in: index)
                }
            }
        }
    }

    /// Returns whether `evictExpiredOutcomes` has work to do at `time`.
    public func hasExpiredOutcomes(by time: Timestamp) -> Bool {
        ledgers.indices.contains { ledgers[$0].expirations.hasDue(by: time) }
    }

    /// Returns whether a completed step is stored only because other steps of its workflow have a longer `resultTTL`.
    /// The step's own lifetime counts from the end of the workflow.
    public func isKeptOnlyForWorkflow(_ step: TaskRecord, at wallClock: Timestamp) -> Bool {
        guard step.status == .completed, let part = step.spec.workflow, part.isStep,
            let end = find(part.workflow, { $0.finishedAt })?.value
        else { return false }
        return end + .milliseconds(Int64(clamping: step.spec.resultTTL)) <= wallClock
    }
}
