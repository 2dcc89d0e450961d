public import ApusPrimitives

/// How far a walk through all dead letters has come.
///
/// It goes from the last one that failed to the first: one that fails again meanwhile does not come twice.
struct DeadLetterPlace: Sendable {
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
    fileprivate var place = DeadLetterPlace()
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

    fileprivate mutating func look(at record: TaskRecord, fits: (TaskRecord) -> Bool) {
        if let before, record.id >= before { return }
        if let since, record.id.createdAt < since { return }
        if tasks.count >= limit, tasks.last.map({ record.id < $0.id }) ?? true { return }
        guard fits(record) else { return }
        // What failed late was mostly made late, too: its place is near the end.
        let place = tasks.lastIndex { record.id < $0.id }.map { $0 + 1 } ?? 0
        tasks.insert(record, at: place)
        if tasks.count > limit { tasks.removeLast() }
    }
}

extension TaskOwner {
    /// Goes on with a search.
    ///
    /// - Returns: whether it is over; false: there are more to be looked at.
    public func search(_ search: inout DeadLetterSearch, where fits: (TaskRecord) -> Bool) -> Bool {
        var place = search.place
        defer { search.place = place }
        return walkLetters(&place) { search.look(at: $0, fits: fits) }
    }

    /// Goes on with a walk.
    ///
    /// - Returns: whether it is over.
    func walkLetters(_ place: inout DeadLetterPlace, _ look: (TaskRecord) -> Void) -> Bool {
        var rest = min(settings.tasksPerStep, Limits.lettersPerStep)
        for owned in ledgers where place.ledger.map({ $0 <= owned.primary.id }) ?? true {
            if place.ledger != owned.primary.id { place = DeadLetterPlace(ledger: owned.primary.id) }
            while let next = owned.letters.place(before: place.last) {
                guard rest > 0 else { return false }
                rest -= 1
                let letter = owned.letters[next]
                place.last = letter
                if let record = owned.primary.state[letter.id], isTellable(record) { look(record) }
            }
        }
        return true
    }
}

extension Limits {
    /// Dead letters that one step reads the messages of: these may be long.
    static let lettersPerStep = 100
}
