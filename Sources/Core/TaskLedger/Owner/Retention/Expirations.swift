import ApusPrimitives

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
    /// Workflow steps whose `resultTTL` has expired, but that are kept until their workflow is evicted. Keyed by
    /// workflow.
    private var deferred: [TaskID: [TaskID]] = [:]  // Bound: one entry per task of the ledger.
    /// Steps and files that can be evicted now, because the workflow or task that they were kept for has been evicted.
    private var released: [TaskID] = []

    func hasExpiredTasks(by time: Timestamp) -> Bool {
        !released.isEmpty || entries.first.map { $0.at <= time } ?? false
    }

    mutating func add(_ id: TaskID, expiringAt time: Timestamp) { entries.insertIfAbsent(Entry(at: time, id: id)) }
    mutating func remove(_ id: TaskID, expiringAt time: Timestamp) { entries.remove(Entry(at: time, id: id)) }
    mutating func deferExpiry(ofStep step: TaskID, forWorkflow workflow: TaskID) {
        deferred[workflow, default: []].append(step)
    }
    mutating func releaseDeferredSteps(of workflow: TaskID) { released += deferred.removeValue(forKey: workflow) ?? [] }

    mutating func expireNow(_ ids: some Sequence<TaskID>) { released += ids }

    mutating func popExpiredTask(by time: Timestamp) -> TaskID? {
        hasExpiredTasks(by: time) ? released.popLast() ?? entries.popFirst()?.id : nil
    }
}
