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
    public var now: Timestamp
    public var queues: [QueueSummary] = []
    public var waiting: [WaitingTasks] = []
    public var types: [TaskTypeReport] = []
    public var workforce = Workforce(nodes: [])
    /// Of the types that fail.
    public var errors: [ErrorGroup] = []
    /// Those of `status`.
    public var warnings: [String] = []

    public init(now: Timestamp) { self.now = now }

    /// The cluster's own come first, since they cause others.
    public var troubles: [Trouble] {
        let rows = Dictionary(grouping: waiting, by: \.queue)
        return warnings.map { Trouble(.cluster, .cluster, $0) } + types.compactMap(failing)
            + workforce.workers.compactMap(stuck) + [silent].compactMap(\.self)
            + queues.flatMap { held($0, rows[$0.name] ?? []) }
    }

    // MARK: Code

    private func failing(_ type: TaskTypeReport) -> Trouble? {
        var trouble = Trouble(.typeFails, .code, "", taskType: type.name)
        if !type.breakers.isEmpty {
            trouble.name = .breakerOpen
            trouble.text = "\(type.name): its breaker holds its tasks back"
        } else if type.isFailing, let figures = type.figures {
            trouble.text = "\(type.name): \(Int(100 * figures.failedShare)) % of its attempts fail"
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
        trouble.text += ", \(error.type)" + (error.cause.isEmpty ? "" : ": \(error.cause)")
        trouble.text += error.place.map { " (\($0))" } ?? ""
        trouble.whose = error.isFromOutside ? .outside : .code
        trouble.since = error.beginOfLastSpell
        trouble.version = error.versions.count == 1 ? error.versions.first : nil
        trouble.group = error.id
        return trouble
    }

    private func stuck(_ worker: WorkerSummary) -> Trouble? {
        guard worker.state != .silent, let stuck = worker.card.stuck, stuck > 0 else { return nil }
        var trouble = Trouble(
            .stuck, .code,
            "\(worker.name): handlers go on though their attempts are over, and take \(stuck) of its slots")
        trouble.version = worker.card.app
        return trouble
    }

    // MARK: Who runs it

    /// A worker that has ended in order is no trouble, unless tasks miss it.
    private var silent: Trouble? {
        let unserved = waiting.filter { $0.reason == .unserved }.compactMap(\.kind)
        let workers = workforce.workers.filter { worker in
            worker.state == .silent && (worker.busy > 0 || unserved.contains(where: worker.serves))
        }
        guard let first = workers.first else { return nil }
        let who =
            workers.count == 1
            ? "the worker \(first.name) is" : "\(first.name) and \(workers.count - 1) more workers are"
        return Trouble(.workersSilent, .capacity, "\(who) silent", since: workers.compactMap(\.silence).max().map(ago))
    }

    private func held(_ queue: QueueSummary, _ rows: [WaitingTasks]) -> [Trouble] {
        guard let age = queue.oldestAge else { return [] }
        func trouble(
            _ name: Trouble.Name, _ whose: Trouble.Whose, for reason: WaitReason, after patience: Duration,
            _ text: (UInt64, [TaskKind]) -> String?
        ) -> Trouble? {
            let own = rows.filter { $0.reason == reason }
            let kinds = Set(own.compactMap(\.kind)).sorted()
            guard age > patience, !own.isEmpty, let text = text(own.reduce(0) { $0 &+ $1.count }, kinds) else {
                return nil
            }
            return Trouble(
                name, whose, "\(queue.name): \(text)", since: ago(age),
                taskType: kinds.count == 1 ? kinds[0].type : nil,
                queue: queue.name)
        }
        return [
            trouble(.paused, .setting, for: .paused, after: Limits.settingPatience) { count, _ in
                "paused, with \(count) waiting"
            },
            trouble(.atLimit, .setting, for: .limit, after: Limits.settingPatience) { count, kinds in
                kinds.contains(where: hasFreeSlot) ? "at a limit beside free slots, with \(count) waiting" : nil
            },
            trouble(.unserved, .capacity, for: .unserved, after: Limits.serverPatience) { count, kinds in
                "nobody serves \(kinds.prefix(3).map(\.type).joined(separator: ", ")), with \(count) waiting"
            },
            // The oldest task may wait for another reason, so free slots speak against it.
            trouble(.tooFewSlots, .capacity, for: .free, after: Limits.slotPatience) { count, kinds in
                kinds.allSatisfy(hasFreeSlot) && (queue.statistics.waits.quantile(0.5) ?? .zero) < Limits.slotPatience
                    ? nil : "\(count) free to run, and no slot is free\(busiest)"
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
        return "; \(most.name) takes \(most.running)"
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
    /// A connection that is refused, or that times out. The type `timeout` is the task's own time limit.
    fileprivate var isFromOutside: Bool {
        let text = (type == "timeout" ? "" : type + " " + cause).lowercased()
        return ["connect", "refused", "timed out", "timeout", "unreachable", "econn"].contains { text.contains($0) }
    }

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
