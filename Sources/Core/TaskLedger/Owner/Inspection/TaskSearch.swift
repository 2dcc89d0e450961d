public import ApusPrimitives

/// A look for the newest tasks that fit, which takes several steps if few of many do.
///
/// It goes through all ledgers of a node at once, from the newest task to the oldest. So wherever it stops, it has left out
/// nothing that is newer.
public struct TaskSearch: Sendable {
    /// What a filter reads of a task. Each `Limits.bytesPerLook` of it count as one more task.
    public enum Scope: Sendable {
        case names
        /// Also errors and metadata.
        case texts
        case payloads

        fileprivate func bytes(of record: TaskRecord) -> Int {
            guard self != .names else { return 0 }
            return record.spec.cost - (self == .texts ? record.spec.payload.count : 0)
                + (record.failure?.message.utf8.count ?? 0)
        }
    }

    private let limit: Int
    private let since: Timestamp?
    /// How many more may be looked at.
    private var budget: Int
    public var scope = Scope.names
    /// The last one that was looked at, or where to begin: what is older comes next.
    fileprivate private(set) var cursor: TaskID?
    /// Newest first.
    public private(set) var tasks: [TaskRecord] = []
    /// The budget ended here: older tasks may fit as well. Nil: all that were wanted are found, or all were looked at.
    public private(set) var stoppedAt: TaskID?

    /// - Parameters:
    ///   - before: only older ones.
    ///   - since: only those that were made then or later.
    ///   - budget: tasks to be looked at; nil: all.
    public init(before: TaskID?, since: Timestamp? = nil, limit: Int, budget: Int? = nil) {
        cursor = before
        self.since = since
        self.limit = limit
        self.budget = budget ?? .max
    }

    /// Ends it here, as if its budget were used up.
    public mutating func stop() { stoppedAt = cursor }

    /// Whether this one, and so any older one, is not to be looked at any more.
    fileprivate mutating func shouldStop(before id: TaskID) -> Bool {
        if tasks.count >= limit { return true }
        if let since, id.createdAt < since { return true }
        guard budget <= 0 else { return false }
        stoppedAt = cursor
        return true
    }

    /// - Returns: as how many tasks it counts.
    fileprivate mutating func examine(_ record: TaskRecord, select: (TaskRecord) -> TaskRecord?) -> Int {
        let cost = 1 + scope.bytes(of: record) / Limits.searchBytesPerTask
        budget -= cost
        cursor = record.id
        if let record = select(record) { tasks.append(record) }
        return cost
    }
}

extension TaskOwner {
    /// Goes on with a search.
    ///
    /// - Parameter told: what may be told of a task; nil: it does not fit.
    /// - Returns: whether it is over; false: there are more to be looked at.
    public func search(_ search: inout TaskSearch, select: (TaskRecord) -> TaskRecord?) -> Bool {
        var remaining = min(settings.tasksPerStep, Limits.searchedPerStep)
        var isComplete = false
        // The newest task of each ledger that is still to be looked at.
        var heads = ledgers.map { $0.primary.state.tasks.newest(before: search.cursor) }
        while !isComplete, let index = heads.indices.max(by: { (heads[$0] ?? .first) < (heads[$1] ?? .first) }),
            heads[index] != nil
        {
            let nextNewest = heads.indices.filter { $0 != index }.compactMap { heads[$0] }.max()
            heads[index] = nil
            ledgers[index].primary.state.tasks.forEachNewest(before: search.cursor) { record in
                if let nextNewest, record.id < nextNewest {
                    heads[index] = record.id
                    return true
                }
                isComplete = search.shouldStop(before: record.id)
                if isComplete || remaining <= 0 { return true }
                remaining -= search.examine(record, select: select)
                return false
            }
            if remaining <= 0, !isComplete { return false }
        }
        return true
    }
}

extension Limits {
    /// Tasks that one step of a search looks at: clients may search all the time.
    static let searchedPerStep = 500
    /// So a page reads 16 MB of each owner.
    static let searchBytesPerTask = 320
}

extension TaskID {
    /// None comes before it.
    fileprivate static let first = TaskID(high: 0, low: 0)

    /// None that is made at this time or later comes before it.
    public init(firstAt time: Timestamp) {
        self.init(high: UInt64(clamping: min(max(0, time.milliseconds), 1 << 48 - 1)) << 16, low: 0)
    }
}
