public import ApusPrimitives
public import ApusTaskLedger

/// A task, signal or limit that keeps a task from running. Fields that do not apply, or are unknown, are nil.
public struct Blocker: Sendable, Hashable {
    public enum Kind: String, Sendable, CaseIterable {
        case task, signal, limit
    }

    public var kind: Kind
    /// The blocking task, or the task that represents the signal.
    public var id: TaskID?
    /// The name of the blocking signal or workflow step. For a limit, the raw value of its `Explanation.Reason`. Nil if
    /// the blocker is a task that belongs to no workflow.
    public var name: String?
    public var taskType: String?
    public var queue: String?
    public var status: TaskStatus?
    public var error: TaskFailure?
    /// When the blocking task is due, or when the blocking circuit breaker lets a trial task through. Nil for other
    /// blockers.
    public var runAt: Timestamp?
    /// The value of the blocking limit, in tasks per second, concurrent tasks or consecutive failures. Nil if the
    /// blocker is not a limit or the value is unknown.
    public var value: Double?
    /// The blocking task's current activity, such as "retrying in 8m". Nil if the task only awaits approval, or its
    /// state is unknown.
    public var activity: String?

    public init(_ kind: Kind, id: TaskID? = nil, name: String? = nil) {
        self.kind = kind
        self.id = id
        self.name = name
    }

    /// A noun phrase that describes the blocker, such as `signal "paid"` or `task ID (charge, running)`.
    public var text: String {
        guard kind == .task else { return "\(kind.rawValue) \"\(name ?? "")\"" }
        guard let id else { return "a task that this token cannot read" }
        guard let taskType else { return "task \(id)" }
        guard let activity else { return "approval of " + (name.map { "step \"\($0)\" (task \(id))" } ?? "task \(id)") }
        let lastError = error.map { error in
            let cause = ErrorCause(of: error).cause
            return "; last error: \(error.type)" + (cause.isEmpty ? "" : ": \(cause)")
        }
        let subject = name.map { "step \"\($0)\" (task \(id)" } ?? "task \(id) (\(taskType)"
        return "\(subject), \(activity)\(lastError ?? ""))"
    }
}

extension Explanation {
    /// A sentence that ends in a list of blockers. The sentence is stored in parts, so that it can be rebuilt without
    /// the blockers that an API token is not allowed to read.
    public struct BlockerSentence: Sendable, Hashable {
        var opening: String
        /// The number of blockers, including those beyond `Limits.blockers`.
        var total: Int
        var conjunction: String

        public init(_ opening: String, total: Int, conjunction: String = "and") {
            self.opening = opening
            self.total = total
            self.conjunction = conjunction
        }

        func text(naming blockers: [Blocker]) -> String {
            let named = blockers.prefix(Limits.blockersNamedInDetail).map(\.text)
            let remainder = total > named.count ? ["\(total - named.count) more"] : []
            return "\(opening) \(MessageText.formatList(named + remainder, conjunction: conjunction))."
        }
    }

    public init(reason: Reason, _ sentence: BlockerSentence, blockers: [Blocker]) {
        self.init(reason: reason, detail: sentence.text(naming: blockers))
        self.blockers = blockers
        self.sentence = sentence
    }

    /// Returns a copy of the explanation that hides the blocking tasks that the caller is not allowed to read. If such
    /// a task is a dependency of the explained task, its ID is kept, because the explained task's own JSON document
    /// already shows that ID.
    ///
    /// - Parameter mayListTasks: whether the caller is allowed to list tasks. If false, only dependencies and signals
    ///   are named. Naming other blockers could reveal the ID of another client's task, and that ID is enough to read
    ///   or cancel the task.
    public func redacted(mayListTasks: Bool, mayReadKind mayRead: (TaskKind) -> Bool) -> Explanation {
        var copy = self
        copy.blockers = blockers.map { blocker in
            guard blocker.kind != .limit else { return blocker }
            let isDependency = blocker.id.map { waitsFor.contains($0) } ?? false
            // A blocker without a task type cannot be checked against the caller's permissions. Show it if it is a
            // dependency or a signal. Such a signal is either the explained task itself, or a signal that the explained
            // task waits for.
            var isReadable = isDependency || blocker.kind == .signal
            if let queue = blocker.queue, let type = blocker.taskType {
                isReadable =
                    (mayListTasks || isDependency || blocker.kind == .signal)
                    && mayRead(TaskKind(queue: queue, type: type))
            }
            return isReadable ? blocker : Blocker(.task, id: isDependency ? blocker.id : nil)
        }
        if let sentence { copy.detail = sentence.text(naming: copy.blockers) }
        return copy
    }
}

extension Limits {
    /// The maximum number of blockers in one explanation. Each blocker costs a task lookup.
    public static let blockers = 10
    fileprivate static let blockersNamedInDetail = 3
}
