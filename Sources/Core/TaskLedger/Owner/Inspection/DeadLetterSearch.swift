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
/// The index is sorted by time of failure and a page by task ID, so the search scans the whole index. It reads only the
/// records whose IDs could be on the page.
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

    fileprivate func couldInclude(_ id: TaskID) -> Bool {
        if let before, id >= before { return false }
        if let since, id.createdAt < since { return false }
        return tasks.count < limit || limit > 0 && id > tasks[limit - 1].id
    }

    fileprivate mutating func add(_ record: TaskRecord) {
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
        return visitNextDeadLetters(from: &cursor, where: { search.couldInclude($0) }) {
            if matches($0) { search.add($0) }
        }
    }

    /// Calls `visit` for the next batch of dead letters, skipping those whose failure is not committed yet. Returns
    /// whether the scan is complete.
    func visitNextDeadLetters(
        from cursor: inout DeadLetterCursor, where isWanted: (TaskID) -> Bool = { _ in true },
        _ visit: (TaskRecord) -> Void
    ) -> Bool {
        // Reading a record costs far more than skipping an entry of the index.
        let costOfReading = 50
        var remaining = min(settings.tasksPerSlice, Limits.deadLettersPerSlice) * costOfReading
        for owned in ledgers where cursor.ledger.map({ $0 <= owned.primary.id }) ?? true {
            if cursor.ledger != owned.primary.id { cursor = DeadLetterCursor(ledger: owned.primary.id) }
            let index = owned.retention.deadLetters
            var next = index.position(before: cursor.last)
            while let position = next {
                guard remaining > 0 else { return false }
                let deadLetter = index[position]
                (cursor.last, next) = (deadLetter, index.position(before: position))
                guard isWanted(deadLetter.id) else {
                    remaining -= 1
                    continue
                }
                remaining -= costOfReading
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
