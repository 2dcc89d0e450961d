public import ApusPrimitives

/// A look for the newest tasks that fit, which takes several steps if few of many do.
///
/// It goes through all ledgers of a node at once, from the newest task to the oldest. So wherever it stops, it has left out
/// nothing that is newer.
public struct TaskSearch: Sendable {
    /// What a filter reads of a task. Each `Limits.bytesPerLook` of it count as one more task.
    public enum Reading: Sendable {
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
    public var reading = Reading.names
    /// The last one that was looked at, or where to begin: what is older comes next.
    fileprivate private(set) var place: TaskID?
    /// Newest first.
    public private(set) var tasks: [TaskRecord] = []
    /// The budget ended here: older tasks may fit as well. Nil: all that were wanted are found, or all were looked at.
    public private(set) var stoppedAt: TaskID?

    /// - Parameters:
    ///   - before: only older ones.
    ///   - since: only those that were made then or later.
    ///   - budget: tasks to be looked at; nil: all.
    public init(before: TaskID?, since: Timestamp? = nil, limit: Int, budget: Int? = nil) {
        place = before
        self.since = since
        self.limit = limit
        self.budget = budget ?? .max
    }

    /// Ends it here, as if its budget were used up.
    public mutating func stop() { stoppedAt = place }

    /// Whether this one, and so any older one, is not to be looked at any more.
    fileprivate mutating func isOver(before id: TaskID) -> Bool {
        if tasks.count >= limit { return true }
        if let since, id.createdAt < since { return true }
        guard budget <= 0 else { return false }
        stoppedAt = place
        return true
    }

    /// - Returns: as how many tasks it counts.
    fileprivate mutating func look(at record: TaskRecord, told: (TaskRecord) -> TaskRecord?) -> Int {
        let cost = 1 + reading.bytes(of: record) / Limits.bytesPerLook
        budget -= cost
        place = record.id
        if let record = told(record) { tasks.append(record) }
        return cost
    }
}

extension TaskOwner {
    /// Goes on with a search.
    ///
    /// - Parameter told: what may be told of a task; nil: it does not fit.
    /// - Returns: whether it is over; false: there are more to be looked at.
    public func search(_ search: inout TaskSearch, told: (TaskRecord) -> TaskRecord?) -> Bool {
        var rest = min(settings.tasksPerStep, Limits.searchedPerStep)
        var isOver = false
        // The newest task of each ledger that is still to be looked at.
        var heads = ledgers.map { $0.primary.state.tasks.newest(before: search.place) }
        while !isOver, let index = heads.indices.max(by: { (heads[$0] ?? .first) < (heads[$1] ?? .first) }),
            heads[index] != nil
        {
            let rival = heads.indices.filter { $0 != index }.compactMap { heads[$0] }.max()
            heads[index] = nil
            ledgers[index].primary.state.tasks.forEachNewest(before: search.place) { record in
                if let rival, record.id < rival {
                    heads[index] = record.id
                    return true
                }
                isOver = search.isOver(before: record.id)
                if isOver || rest <= 0 { return true }
                rest -= search.look(at: record, told: told)
                return false
            }
            if rest <= 0, !isOver { return false }
        }
        return true
    }
}

extension Limits {
    /// Tasks that one step of a search looks at: clients may search all the time.
    static let searchedPerStep = 500
    /// So a page reads 16 MB of each owner.
    static let bytesPerLook = 320
}

extension TaskID {
    /// None comes before it.
    fileprivate static let first = TaskID(high: 0, low: 0)

    /// None that is made at this time or later comes before it.
    public init(firstAt time: Timestamp) {
        self.init(high: UInt64(clamping: min(max(0, time.milliseconds), 1 << 48 - 1)) << 16, low: 0)
    }
}
