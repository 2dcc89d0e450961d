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
    /// The signal's name, the step's ref, or the limit's `Explanation.Reason`.
    public var name: String?
    public var taskType: String?
    public var queue: String?
    public var status: TaskStatus?
    public var error: TaskFailure?
    /// When the task is due, or when the circuit breaker lets a trial task through.
    public var runAt: Timestamp?
    /// The limit's setting: tasks per second, concurrent tasks, or consecutive failures.
    public var value: Double?
    /// The task's current activity, such as "retrying in 8m". Nil for a task that only awaits approval.
    public var activity: String?

    public init(_ kind: Kind, id: TaskID? = nil, name: String? = nil) {
        self.kind = kind
        self.id = id
        self.name = name
    }

    /// A noun phrase, such as `signal "paid"` or `task ID (charge, running)`.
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
    /// A sentence that ends in a list of blockers. It is kept in parts so that it can be rebuilt for a restricted token.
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

    /// Removes every detail of the blocking tasks that the caller may not read. The ID of a dependency stays, because the
    /// waiting task's own document shows it.
    ///
    /// - Parameter mayList: if false, only dependencies and signals are named. A caller that cannot list tasks could otherwise
    ///   learn the ID of another client's task, which is all that it needs to read or cancel that task.
    public func redacted(mayList: Bool, to mayRead: (TaskKind) -> Bool) -> Explanation {
        var copy = self
        copy.blockers = blockers.map { blocker in
            guard blocker.kind != .limit else { return blocker }
            let isDependency = blocker.id.map { waitsFor.contains($0) } ?? false
            // A signal without a task type is the explained task itself, or one that it waits for.
            var isReadable = isDependency || blocker.kind == .signal
            if let queue = blocker.queue, let type = blocker.taskType {
                isReadable =
                    (mayList || isDependency || blocker.kind == .signal) && mayRead(TaskKind(queue: queue, type: type))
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
