public import ApusPrimitives

/// How far a walk through all dead letters has come.
///
/// It goes from the last one that failed to the first: one that fails again meanwhile does not come twice.
struct DeadLetterCursor: Sendable {
    fileprivate var ledger: LedgerID?
    fileprivate var last: TaskOwner.DeadLetter?
}

/// A look for the newest dead letters that fit, which takes several steps.
///
/// Dead letters are few beside the tasks of a node. So all of them are looked at, and nothing else is.
public struct DeadLetterSearch: Sendable {
    private let before: TaskID?
    private let since: Timestamp?
    private let limit: Int
    fileprivate var cursor = DeadLetterCursor()
    /// Newest first.
    public private(set) var tasks: [TaskRecord] = []

    /// - Parameters:
    ///   - before: only older ones.
    ///   - since: only those that were made then or later.
    public init(before: TaskID?, since: Timestamp? = nil, limit: Int) {
        self.before = before
        self.since = since
        self.limit = limit
    }

    fileprivate mutating func addIfMatching(_ record: TaskRecord, matches: (TaskRecord) -> Bool) {
        if let before, record.id >= before { return }
        if let since, record.id.createdAt < since { return }
        if tasks.count >= limit, tasks.last.map({ record.id < $0.id }) ?? true { return }
        guard matches(record) else { return }
        // What failed late was mostly made late, too: its place is near the end.
        let cursor = tasks.lastIndex { record.id < $0.id }.map { $0 + 1 } ?? 0
        tasks.insert(record, at: cursor)
        if tasks.count > limit { tasks.removeLast() }
    }
}

extension TaskOwner {
    /// Goes on with a search.
    ///
    /// - Returns: whether it is over; false: there are more to be looked at.
    public func search(_ search: inout DeadLetterSearch, where matches: (TaskRecord) -> Bool) -> Bool {
        var cursor = search.cursor
        defer { search.cursor = cursor }
        return scanDeadLetters(&cursor) { search.addIfMatching($0, matches: matches) }
    }

    /// Goes on with a walk.
    ///
    /// - Returns: whether it is over.
    func scanDeadLetters(_ cursor: inout DeadLetterCursor, _ visit: (TaskRecord) -> Void) -> Bool {
        var remaining = min(settings.tasksPerStep, Limits.deadLettersPerStep)
        for owned in ledgers where cursor.ledger.map({ $0 <= owned.primary.id }) ?? true {
            if cursor.ledger != owned.primary.id { cursor = DeadLetterCursor(ledger: owned.primary.id) }
            while let next = owned.deadLetters.position(before: cursor.last) {
                guard remaining > 0 else { return false }
                remaining -= 1
                let deadLetter = owned.deadLetters[next]
                cursor.last = deadLetter
                if let record = owned.primary.state[deadLetter.id], isVisible(record) { visit(record) }
            }
        }
        return true
    }
}

extension Limits {
    /// Dead letters that one step reads the messages of: these may be long.
    static let deadLettersPerStep = 100
}
