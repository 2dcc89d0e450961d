public import ApusPrimitives
public import ApusTaskLedger
import ApusViews

/// Something that needs a person.
public struct Trouble: Sendable, Hashable {
    public enum Name: String, Sendable, CaseIterable {
        case typeFails = "type_fails"
        case breakerOpen = "breaker_open"
        case stuck
        case paused
        case atLimit = "at_limit"
        case tooFewSlots = "too_few_slots"
        case unserved
        case workersSilent = "workers_silent"
        case sharedWorkerName = "shared_worker_name"
        case stalledKey = "stalled_key"
        case cluster
    }

    /// Where the cure is.
    public enum Whose: String, Sendable, CaseIterable {
        case code, outside, setting, capacity, cluster
    }

    public var name: Name
    public var whose: Whose
    public var text: String
    public var since: Timestamp?
    public var taskType: String?
    public var queue: String?
    public var version: String?
    public var group: ErrorGroupID?
    /// The task that blocks `orderingKey`.
    public var task: TaskID?
    public var orderingKey: String?

    public init(
        _ name: Name, _ whose: Whose, _ text: String, since: Timestamp? = nil, taskType: String? = nil,
        queue: String? = nil
    ) {
        self.name = name
        self.whose = whose
        self.text = text
        self.since = since
        self.taskType = taskType
        self.queue = queue
    }
}

public struct TroubleReport: Sendable, Hashable {
    public var troubles: [Trouble]
    public var missing: [NodeName]

    public init(troubles: [Trouble], missing: [NodeName]) {
        self.troubles = troubles
        self.missing = missing
    }
}

/// What troubles are made of. Nothing keeps a state: the last minute says whether something is so, and ages say since when.
public struct TroubleFacts: Sendable {
    public struct StalledKeyReport: Sendable {
        var key: String
        var head: Blocker
        var waiting: UInt64
        var age: Duration

        public init(key: String, head: Blocker, waiting: UInt64, age: Duration) {
            self.key = key
            self.head = head
            self.waiting = waiting
            self.age = age
        }
    }

    public var now: Timestamp
    public var queues: [QueueSummary] = []
    public var waiting: [WaitingTasks] = []
    public var types: [TaskTypeReport] = []
    public var workforce = Workforce(nodes: [])
    /// Of the types that fail.
    public var errors: [ErrorGroup] = []
    /// Those of `status`.
    public var warnings: [String] = []
    /// The longest-stalled keys, out of `stalledKeyCount`.
    public var stalledKeys: [StalledKeyReport] = []
    public var stalledKeyCount: UInt64 = 0

    public init(now: Timestamp) { self.now = now }

    /// The cluster's own come first, since they cause others.
    public var troubles: [Trouble] {
        let rows = Dictionary(grouping: waiting, by: \.queue)
        var troubles = warnings.map { Trouble(.cluster, .cluster, $0) } + types.compactMap(failing)
        troubles += workforce.workers.compactMap(stuck) + workforce.workers.compactMap(sharedName)
        if let silent { troubles.append(silent) }
        return troubles + queues.flatMap { held($0, rows[$0.name] ?? []) } + stalled
    }

    // MARK: Code

    private func failing(_ type: TaskTypeReport) -> Trouble? {
        var trouble = Trouble(.typeFails, .code, "", taskType: type.name)
        if !type.breakers.isEmpty {
            trouble.name = .breakerOpen
            trouble.text = "the circuit breaker for type \(type.name) is open"
        } else if type.isFailing, let figures = type.figures {
            trouble.text = "\(Int(100 * figures.failedShare))% of attempts of type \(type.name) are failing"
        } else {
            return nil
        }
        let minute = ErrorGroup.minute(of: now)
        func lately(_ error: ErrorGroup) -> (UInt64, Timestamp) {
            ((error.minutes[minute] ?? 0) &+ (error.minutes[minute - 1] ?? 0), error.last)
        }
        guard let error = errors.filter({ $0.taskType == type.name }).max(by: { lately($0) < lately($1) }) else {
            return trouble
        }
        trouble.text += "; most frequent error: \(error.type)" + (error.cause.isEmpty ? "" : ": \(error.cause)")
        trouble.text += error.place.map { " (\($0))" } ?? ""
        trouble.whose = Self.isNetworkError(type: error.type, cause: error.cause) ? .outside : .code
        trouble.since = error.beginOfLastSpell
        trouble.version = error.versions.count == 1 ? error.versions.first : nil
        trouble.group = error.id
        return trouble
    }

    private func stuck(_ worker: WorkerSummary) -> Trouble? {
        guard worker.state != .silent, let stuck = worker.card.stuck, stuck > 0 else { return nil }
        var trouble = Trouble(
            .stuck, .code,
            "worker \(worker.name) has \(MessageText.count(stuck, "stuck handler")) still running after the attempt ended; "
                + "check the worker's log, and restart it to free the slots")
        trouble.version = worker.card.app
        return trouble
    }

    private var stalled: [Trouble] {
        var troubles = stalledKeys.map { stalled in
            let head = stalled.head
            let isOutside = head.error.map { Self.isNetworkError(type: $0.type, cause: ErrorCause(of: $0).cause) }
            var trouble = Trouble(
                .stalledKey, isOutside == true ? .outside : .code,
                "ordering key \"\(stalled.key)\" is blocked by \(head.text); "
                    + "\(MessageText.count(stalled.waiting, "task")) waiting until it finishes or is cancelled",
                since: ago(stalled.age), taskType: head.taskType, queue: head.queue)
            (trouble.task, trouble.orderingKey) = (head.id, stalled.key)
            return trouble
        }
        if stalledKeyCount > UInt64(troubles.count), !troubles.isEmpty {
            let rest = MessageText.count(stalledKeyCount - UInt64(troubles.count), "more stalled key")
            troubles[troubles.count - 1].text += " (\(rest) not listed)"
        }
        return troubles
    }

    /// Whether an error looks like a refused connection or a network timeout. The type `timeout` is the task's own time limit.
    private static func isNetworkError(type: String, cause: String) -> Bool {
        let text = (type == "timeout" ? "" : type + " " + cause).lowercased()
        return ["connect", "refused", "timed out", "timeout", "unreachable", "econn"].contains { text.contains($0) }
    }

    // MARK: Who runs it

    private func sharedName(_ worker: WorkerSummary) -> Trouble? {
        guard worker.isShared else { return nil }
        return Trouble(
            .sharedWorkerName, .setting,
            "several worker processes use the name \(worker.name), so they lose each other's leases and tasks run twice; "
                + "give each process a unique name")
    }

    /// A worker that has ended in order is no trouble, unless tasks miss it.
    private var silent: Trouble? {
        let unserved = waiting.filter { $0.reason == .unserved }.compactMap(\.kind)
        let workers = workforce.workers.filter { worker in
            worker.state == .silent && (worker.busy > 0 || unserved.contains(where: worker.serves))
        }
        guard let first = workers.first else { return nil }
        let who =
            workers.count == 1
            ? "worker \(first.name) has"
            : "\(first.name) and \(MessageText.count(workers.count - 1, "other worker")) have"
        return Trouble(
            .workersSilent, .capacity, "\(who) stopped responding", since: workers.compactMap(\.silence).max().map(ago))
    }

    private func held(_ queue: QueueSummary, _ rows: [WaitingTasks]) -> [Trouble] {
        guard let age = queue.oldestAge else { return [] }
        func trouble(
            _ name: Trouble.Name, _ whose: Trouble.Whose, for reason: WaitReason, after patience: Duration,
            _ text: ([TaskKind]) -> String?
        ) -> Trouble? {
            let own = rows.filter { $0.reason == reason }
            let kinds = Set(own.compactMap(\.kind)).sorted()
            let count: UInt64 = own.reduce(0) { $0 &+ $1.count }
            guard age > patience, !own.isEmpty, let text = text(kinds) else {
                return nil
            }
            return Trouble(
                name, whose, "\(text); \(MessageText.count(count, "task")) waiting", since: ago(age),
                taskType: kinds.count == 1 ? kinds[0].type : nil,
                queue: queue.name)
        }
        return [
            trouble(.paused, .setting, for: .paused, after: Limits.settingPatience) { _ in
                "queue \(queue.name) is paused"
            },
            trouble(.atLimit, .setting, for: .limit, after: Limits.settingPatience) { kinds in
                kinds.contains(where: hasFreeSlot)
                    ? "queue \(queue.name) is held back by a rate or concurrency limit while slots are free" : nil
            },
            trouble(.unserved, .capacity, for: .unserved, after: Limits.serverPatience) { kinds in
                let names = kinds.prefix(3).map(\.type) + (kinds.count > 3 ? ["\(kinds.count - 3) more"] : [])
                return
                    "no worker for \(kinds.count == 1 ? "type" : "types") \(MessageText.list(names)) in queue \(queue.name)"
            },
            // The oldest task may wait for another reason, so free slots speak against it.
            trouble(.tooFewSlots, .capacity, for: .free, after: Limits.slotPatience) { kinds in
                kinds.allSatisfy(hasFreeSlot) && (queue.statistics.waits.quantile(0.5) ?? .zero) < Limits.slotPatience
                    ? nil : "queue \(queue.name) has too few slots\(busiest)"
            },
        ].compactMap(\.self)
    }

    private func hasFreeSlot(for kind: TaskKind) -> Bool {
        workforce.nodes.contains { $0.taskTypes.contains(kind.type) && $0.slots.contains { $0.task == nil } }
            || workforce.workers.contains { $0.state == .alive && $0.serves(kind) && $0.busy < $0.slots ?? 1 }
    }

    private var busiest: String {
        guard let most = types.compactMap(\.figures).max(by: { $0.running < $1.running }), most.running > 0 else {
            return ""
        }
        return " (type \(most.name) is using \(most.running))"
    }

    private func ago(_ age: Duration) -> Timestamp { Timestamp(milliseconds: now.milliseconds &- age.milliseconds) }
}

extension TaskTypeReport {
    /// In the last minute.
    public var isFailing: Bool {
        guard let figures else { return false }
        return figures.completed &+ figures.failed >= Limits.tellingAttempts && figures.failedShare >= 0.1
    }
}

extension TypeFigures {
    fileprivate var failedShare: Double { Double(failed) / max(1, Double(failed) + Double(completed)) }
}

extension WorkerSummary {
    /// As far as is known: it may serve any of those that are not listed.
    public func serves(_ kind: TaskKind) -> Bool {
        (taskTypes.contains(kind.type) || hasMoreTypes)
            && (queues.isEmpty || queues.contains(kind.queue) || hasMoreQueues)
    }
}

extension ErrorGroup {
    /// Since when it has come without a pause of some minutes.
    fileprivate var beginOfLastSpell: Timestamp {
        let times = minutes.keys.sorted()
        let begin = zip(times.dropFirst(), times).reversed().first { $0 &- $1 > Limits.spellPause }?.0
        return begin.map { Timestamp(milliseconds: $0 &* 60_000) } ?? first
    }
}

extension Limits {
    /// Attempts of a minute from which on their share of failures says something.
    fileprivate static let tellingAttempts: UInt64 = 20
    /// Minutes without an error after which it counts as a new trouble.
    fileprivate static let spellPause: Int64 = 5
    /// How long tasks may wait for a setting, for a slot, and for a worker that is being started again.
    fileprivate static let settingPatience = Duration.seconds(600)
    fileprivate static let slotPatience = Duration.seconds(60)
    fileprivate static let serverPatience = Duration.seconds(10)
}
