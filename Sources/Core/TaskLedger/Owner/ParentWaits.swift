import ApusPrimitives

/// The tasks that blocked ones wait for, and when each is asked for next. See `Releasing`.
struct ParentWaits: Sendable {
    /// A task of somebody that tasks of this node wait for.
    private struct Awaited: Sendable {
        var children: Set<TaskID> = []  // Bound: open tasks.
        /// When it is asked for again. A question for another time has lapsed.
        var askAt: Instant
        /// How often in a row nobody has known it.
        var unknownAnswers = 0
    }

    private struct Question: Ordered, Comparable {
        var at: Instant
        var parent: TaskID

        var key: Question { self }
        static func < (a: Question, b: Question) -> Bool { (a.at, a.parent) < (b.at, b.parent) }
    }

    /// Going through the questions that there were at a view: others may have the parents now, so none of them waits for its time.
    private struct Review: Sendable {
        /// Those that are asked since then are for later times.
        let end: Instant
        var last: Question?
    }

    private var awaited: [TaskID: Awaited] = [:]  // Bound: what open tasks wait for.
    private var questions = SortedChunks<Question>()  // Bound: `awaited`.
    private var review: Review?

    var isReviewing: Bool { review != nil }

    func isAwaited(_ parent: TaskID) -> Bool { awaited[parent] != nil }

    /// A parent that nobody has waited for yet is asked for at once.
    mutating func add(_ children: some Sequence<TaskID>, of parent: TaskID) {
        if awaited[parent] == nil {
            awaited[parent] = Awaited(askAt: .zero)
            ask(parent, at: .zero)
        }
        awaited[parent]?.children.formUnion(children)
    }

    mutating func add(blocked record: TaskRecord) {
        for parent in record.openParents { add(CollectionOfOne(record.id), of: parent) }
        if let task = record.spec.startingTask, !record.awaitsSteps { add(CollectionOfOne(record.id), of: task) }
    }

    /// - Returns: the children that waited for it.
    @discardableResult
    mutating func remove(_ parent: TaskID) -> Set<TaskID> { awaited.removeValue(forKey: parent)?.children ?? [] }

    func hasQuestions(at now: Instant) -> Bool { isReviewing || questions.first.map { $0.at <= now } ?? false }

    /// The next parent whose time has come. The caller removes it, or has it asked for later.
    mutating func takeDue(at now: Instant) -> (parent: TaskID, children: Set<TaskID>)? {
        while let question = questions.first, question.at <= now {
            _ = questions.popFirst()
            guard let waiting = awaited[question.parent], waiting.askAt == question.at else { continue }
            return (question.parent, waiting.children)
        }
        return nil
    }

    mutating func askLater(_ parent: TaskID, at now: Instant) {
        // Later than what was asked right before a view that comes at this moment.
        ask(parent, at: now + Limits.parentInterval + .nanoseconds(isReviewing ? 1 : 0))
    }

    /// Asks for everything again. There may be a million parents: each turn goes on with it.
    mutating func askAllAgain(at now: Instant) {
        if !awaited.isEmpty { review = Review(end: now + Limits.parentInterval) }
    }

    mutating func goOnAsking(at now: Instant, upTo limit: Int) {
        var rest = limit
        while rest > 0, let passed = review {
            rest -= 1
            guard let place = questions.place(after: passed.last), questions[place].at <= passed.end else {
                review = nil
                return
            }
            let question = questions[place]
            review?.last = question
            // One that nobody has known is asked for soon, and not sooner: it may be on its way from one owner to another.
            guard question.at > now, let waiting = awaited[question.parent], waiting.askAt == question.at,
                waiting.unknownAnswers == 0
            else { continue }
            questions.remove(at: place)
            ask(question.parent, at: .zero)
        }
    }

    private mutating func ask(_ parent: TaskID, at: Instant) {
        awaited[parent]?.askAt = at
        questions.insert(Question(at: at, parent: parent))
    }

    /// A task has ended here, committed: its children are told in the next turn.
    mutating func endedHere(_ id: TaskID) { if awaited[id] != nil { ask(id, at: .zero) } }

    /// Nobody knows the parent.
    ///
    /// - Returns: whether it is lost; else it is asked for again soon.
    mutating func noteUnknown(_ parent: TaskID, at now: Instant) -> Bool {
        guard let answers = awaited[parent]?.unknownAnswers else { return false }
        if answers + 1 >= Limits.unknownAnswers { return true }
        awaited[parent]?.unknownAnswers += 1
        ask(parent, at: now + Limits.unknownInterval)
        return false
    }

    mutating func noteKnown(_ parent: TaskID) { awaited[parent]?.unknownAnswers = 0 }
}
