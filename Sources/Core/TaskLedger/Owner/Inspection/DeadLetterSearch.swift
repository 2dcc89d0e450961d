public import ApusPrimitives

/// The position of a scan over all dead letters.
///
/// The scan runs from the newest failure to the oldest, so a task that fails again during the scan is not visited
/// twice.
struct DeadLetterCursor: Sendable {
    fileprivate var ledger: LedgerID?
    fileprivate var last: DeadLetterKey?
}

/// The state of a search for the newest matching dead letters. The search runs in batches, across several turns of the
/// event loop.
///
/// A node has few dead letters compared with its tasks, so the search scans all dead letters and no other tasks.
public struct DeadLetterSearch: Sendable {
    private let before: TaskID?
    private let since: Timestamp?
    private let limit: Int
    fileprivate var cursor = DeadLetterCursor()
    /// The matching dead letters, newest first.
    public private(set) var tasks: [TaskRecord] = []

    /// Creates a search for at most `limit` dead letters.
    ///
    /// - Parameters:
    ///   - before: Includes only tasks with a lower ID.
    ///   - since: Includes only tasks created at or after this time.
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
        // Find the insertion point by searching from the end of `tasks`. Tasks mostly fail in the order in which they
        // were created, so the record usually belongs near the end.
        let cursor = tasks.lastIndex { record.id < $0.id }.map { $0 + 1 } ?? 0
        tasks.insert(record, at: cursor)
        if tasks.count > limit { tasks.removeLast() }
    }
}

extension LedgerInspector {
    /// Searches the next batch of dead letters, and returns whether the search is complete.
    public func advanceDeadLetterSearch(_ search: inout DeadLetterSearch, where matches: (TaskRecord) -> Bool) -> Bool {
        var cursor = search.cursor
        defer { search.cursor = cursor }
        return visitNextDeadLetters(from: &cursor) { search.addIfMatching($0, matches: matches) }
    }

    /// Calls `visit` for the next batch of dead letters, skipping those whose failure is not committed yet. Returns
    /// whether the scan is complete.
    func visitNextDeadLetters(from cursor: inout DeadLetterCursor, _ visit: (TaskRecord) -> Void) -> Bool {
        var remaining = min(settings.tasksPerSlice, Limits.deadLettersPerSlice)
        for owned in ledgers where cursor.ledger.map({ $0 <= owned.primary.id }) ?? true {
            if cursor.ledger != owned.primary.id { cursor = DeadLetterCursor(ledger: owned.primary.id) }
            while let next = owned.retention.deadLetters.position(before: cursor.last) {
                guard remaining > 0 else { return false }
                remaining -= 1
                let deadLetter = owned.retention.deadLetters[next]
                cursor.last = deadLetter
                if let record = owned.primary.state[deadLetter.id], isOutcomeVisible(record) { visit(record) }
            }
        }
        return true
    }
}

extension Limits {
    /// The maximum number of dead letters whose error messages are read in one turn of the event loop. The limit is
    /// low, because messages may be long.
    static let deadLettersPerSlice = 100
}
