public import ApusPrimitives

/// The state of a search for the newest matching tasks. The search runs in batches, so it takes several turns of the
/// event loop if matches are rare.
///
/// The search merges all ledgers of a node, from the newest task to the oldest. Wherever it stops, it has examined
/// every newer task.
public struct TaskSearch: Sendable {
    /// The parts of a task that the search filter reads. Reading more uses up the search's budget faster: every
    /// `Limits.searchBytesPerTask` bytes count as one more examined task.
    public enum Scope: Sendable {
        case names
        /// The filter reads the task's names, error message and metadata, but not its payload.
        case texts
        case payloads

        fileprivate func searchedByteCount(of record: TaskRecord) -> Int {
            guard self != .names else { return 0 }
            return record.spec.cost - (self == .texts ? record.spec.payloadByteCount : 0)
                + (record.failure?.message.utf8.count ?? 0)
        }
    }

    private let limit: Int
    private let since: Timestamp?
    /// The number of tasks that may still be examined.
    private var budget: Int
    public var scope = Scope.names
    /// The ID of the last task examined. The search continues with older tasks. Nil means that the search starts at the
    /// newest task.
    fileprivate private(set) var cursor: TaskID?
    /// The matching tasks, newest first.
    public private(set) var tasks: [TaskRecord] = []
    /// The last task examined if the search stopped early because it ran out of budget. Older tasks may then also
    /// match. Nil if the search found `limit` tasks or examined all tasks.
    public private(set) var stoppedAt: TaskID?

    /// Creates a search for at most `limit` tasks.
    ///
    /// - Parameters:
    ///   - before: Includes only tasks with a lower ID.
    ///   - since: Includes only tasks created at or after this time.
    ///   - budget: The maximum number of tasks to examine. Nil means no limit.
    public init(before: TaskID?, since: Timestamp? = nil, limit: Int, budget: Int? = nil) {
        cursor = before
        self.since = since
        self.limit = limit
        self.budget = budget ?? .max
    }

    /// Stops the search at its current position, as if the budget had run out.
    public mutating func stop() { stoppedAt = cursor }

    /// Returns whether the search must end before examining the task `id`. If the search ends because its budget of
    /// examined tasks is used up, also sets `stoppedAt`.
    fileprivate mutating func shouldStop(before id: TaskID) -> Bool {
        if tasks.count >= limit { return true }
        if let since, id.createdAt < since { return true }
        guard budget <= 0 else { return false }
        stoppedAt = cursor
        return true
    }

    /// Adds the task to the results if `select` returns a record, and returns the cost that was charged to the budget.
    fileprivate mutating func examineReturningCost(_ record: TaskRecord, select: (TaskRecord) -> TaskRecord?) -> Int {
        let cost = 1 + scope.searchedByteCount(of: record) / Limits.searchBytesPerTask
        budget -= cost
        cursor = record.id
        if let record = select(record) { tasks.append(record) }
        return cost
    }
}

extension LedgerInspector {
    /// Searches the next batch of tasks, and returns whether the search is complete.
    ///
    /// - Parameter select: Returns the record to include in the results, or nil if the task does not match.
    public func advanceTaskSearch(_ search: inout TaskSearch, select: (TaskRecord) -> TaskRecord?) -> Bool {
        var remaining = min(settings.tasksPerSlice, Limits.searchedPerSlice)
        var isComplete = false
        // For each ledger, the newest task that the search has not examined yet.
        var heads = ledgers.map { $0.primary.state.tasks.newestTaskID(before: search.cursor) }
        while !isComplete, let index = heads.indices.max(by: { (heads[$0] ?? .first) < (heads[$1] ?? .first) }),
            heads[index] != nil
        {
            let nextNewest = heads.indices.filter { $0 != index }.compactMap { heads[$0] }.max()
            heads[index] = nil
            ledgers[index].primary.state.tasks.forEachNewestFirst(before: search.cursor) { record in
                if let nextNewest, record.id < nextNewest {
                    heads[index] = record.id
                    return true
                }
                isComplete = search.shouldStop(before: record.id)
                if isComplete || remaining <= 0 { return true }
                remaining -= search.examineReturningCost(record, select: select)
                return false
            }
            if remaining <= 0, !isComplete { return false }
        }
        return true
    }
}

extension Limits {
    /// The maximum number of tasks that a search examines in one turn of the event loop. The limit is low, because
    /// clients may search continuously.
    static let searchedPerSlice = 500
    /// The number of searched bytes that count as one examined task against a search's budget. With this value, a
    /// search for one page of results reads at most 16 MB on each owner.
    static let searchBytesPerTask = 320
}

extension TaskID {
    /// The lowest possible ID.
    fileprivate static let first = TaskID(high: 0, low: 0)

    /// Creates the lowest ID that a task created at `time` or later can have.
    public init(firstAt time: Timestamp) {
        self.init(high: UInt64(clamping: min(max(0, time.milliseconds), 1 << 48 - 1)) << 16, low: 0)
    }
}
