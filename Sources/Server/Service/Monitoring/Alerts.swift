public import ApusPrimitives
public import ApusTaskLedger
import ApusViews

/// A problem that needs an operator's attention.
public struct ClusterAlert: Sendable, Hashable {
    public enum Name: String, Sendable, CaseIterable {
        case typeFails = "type_fails"
        case breakerOpen = "breaker_open"
        case stuck
        case paused
        case atLimit = "at_limit"
        case tooFewSlots = "too_few_slots"
        case unserved
        case workersUnresponsive = "workers_silent"
        case sharedWorkerName = "shared_worker_name"
        case stalledKey = "stalled_key"
        case cluster
    }

    /// The category of an alert's cause, which shows the operator where to fix the problem.
    public enum Cause: String, Sendable, CaseIterable {
        case code, external = "outside", setting, capacity, cluster
    }

    public var name: Name
    public var cause: Cause
    public var text: String
    public var since: Timestamp?
    public var taskType: String?
    public var queue: String?
    public var version: String?
    public var group: ErrorGroupID?
    /// The task that blocks `orderingKey`. Nil unless the alert is about a stalled ordering key.
    public var task: TaskID?
    public var orderingKey: String?

    public init(
        _ name: Name, _ cause: Cause, _ text: String, since: Timestamp? = nil, taskType: String? = nil,
        queue: String? = nil
    ) {
        self.name = name
        self.cause = cause
        self.text = text
        self.since = since
        self.taskType = taskType
        self.queue = queue
    }
}

/// Derives alerts from the current state of the cluster. The evaluation is stateless: the statistics of the last minute
/// determine whether an alert is active, and the ages of tasks and errors determine when it started.
public struct AlertEvaluator: Sendable {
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
    public var workerList = WorkerList(nodes: [])
    /// The error groups of the failing task types.
    public var errors: [ErrorGroup] = []
    /// The cluster warnings that `apus status` shows.
    public var warnings: [String] = []
    /// The ordering keys that have been stalled the longest. `stalledKeyCount` gives the total number of stalled keys.
    public var stalledKeys: [StalledKeyReport] = []
    public var stalledKeyCount: UInt64 = 0

    public init(now: Timestamp) { self.now = now }

    /// The active alerts. Cluster alerts come first, because they can cause the others.
    public var alerts: [ClusterAlert] {
        let rows = Dictionary(grouping: waiting, by: \.queue)
        var alerts = warnings.map { ClusterAlert(.cluster, .cluster, $0) } + types.compactMap(failureAlert)
        alerts += workerList.workers.compactMap(stuckHandlerAlert) + workerList.workers.compactMap(sharedNameAlert)
        if let unresponsiveWorkerAlert { alerts.append(unresponsiveWorkerAlert) }
        let deadLetterQueues = queues.map(\.settings).sqsDeadLetterQueues
        for queue in queues where !deadLetterQueues.contains(queue.name) {
            alerts += backlogAlerts(for: queue, waitingTasks: rows[queue.name] ?? [])
        }
        return alerts + stalledKeyAlerts
    }

    // MARK: Application errors

    private func failureAlert(for type: TaskTypeReport) -> ClusterAlert? {
        var alert = ClusterAlert(.typeFails, .code, "", taskType: type.name)
        if !type.breakers.isEmpty {
            alert.name = .breakerOpen
            alert.text = "the circuit breaker for type \(type.name) is open"
        } else if type.isFailing, let stats = type.stats {
            alert.text = "\(Int(100 * stats.failureRatio))% of attempts of type \(type.name) are failing"
        } else {
            return nil
        }
        let minute = ErrorGroup.minutesSinceEpoch(of: now)
        func recentCountAndLastSeen(of error: ErrorGroup) -> (UInt64, Timestamp) {
            ((error.minutes[minute] ?? 0) &+ (error.minutes[minute - 1] ?? 0), error.last)
        }
        guard
            let error = errors.filter({ $0.taskType == type.name }).max(by: {
                recentCountAndLastSeen(of: $0) < recentCountAndLastSeen(of: $1)
            })
        else {
            return alert
        }
        alert.text += "; most frequent error: \(error.type)" + (error.cause.isEmpty ? "" : ": \(error.cause)")
        alert.text += error.location.map { " (\($0))" } ?? ""
        alert.cause = Self.isNetworkError(type: error.type, cause: error.cause) ? .external : .code
        alert.since = error.startOfLatestBurst
        alert.version = error.versions.count == 1 ? error.versions.first : nil
        alert.group = error.id
        return alert
    }

    private func stuckHandlerAlert(for worker: ExternalWorker) -> ClusterAlert? {
        guard worker.state != .unresponsive, let stuck = worker.snapshot?.info.stuck, stuck > 0 else { return nil }
        var alert = ClusterAlert(
            .stuck, .code,
            "worker \(worker.name) has \(MessageText.formatCount(stuck, "stuck handler")) still running after the attempt ended; "
                + "check the worker's log, and restart it to free the slots")
        alert.version = worker.snapshot?.info.app
        return alert
    }

    private var stalledKeyAlerts: [ClusterAlert] {
        var alerts = stalledKeys.map { stalled in
            let head = stalled.head
            let isExternal = head.error.map { Self.isNetworkError(type: $0.type, cause: ErrorCause(of: $0).cause) }
            var alert = ClusterAlert(
                .stalledKey, isExternal == true ? .external : .code,
                "ordering key \"\(stalled.key)\" is blocked by \(head.text); "
                    + "\(MessageText.formatCount(stalled.waiting, "task")) waiting until it finishes or is cancelled",
                since: timestamp(ago: stalled.age), taskType: head.taskType, queue: head.queue)
            (alert.task, alert.orderingKey) = (head.id, stalled.key)
            return alert
        }
        if stalledKeyCount > UInt64(alerts.count), !alerts.isEmpty {
            let remainder = MessageText.formatCount(stalledKeyCount - UInt64(alerts.count), "more stalled key")
            alerts[alerts.count - 1].text += " (\(remainder) not listed)"
        }
        return alerts
    }

    /// Returns whether an error resembles a failed connection or a network timeout. The error type `timeout` is
    /// excluded, because it means that the task exceeded its own time limit.
    private static func isNetworkError(type: String, cause: String) -> Bool {
        let text = (type == "timeout" ? "" : type + " " + cause).lowercased()
        return ["connect", "refused", "timed out", "timeout", "unreachable", "econn"].contains { text.contains($0) }
    }

    // MARK: Workers and capacity

    private func sharedNameAlert(for worker: ExternalWorker) -> ClusterAlert? {
        guard worker.snapshot?.isNameShared == true else { return nil }
        return ClusterAlert(
            .sharedWorkerName, .setting,
            "several worker processes use the name \(worker.name), so they lose each other's leases and tasks run twice; "
                + "give each process a unique name")
    }

    /// The alert for unresponsive workers, or nil if there are none to report. A worker counts only if it holds leases
    /// or tasks are waiting for it, so a clean shutdown raises no alert.
    private var unresponsiveWorkerAlert: ClusterAlert? {
        let unserved = waiting.filter { $0.reason == .unserved }.compactMap(\.kind)
        let workers = workerList.workers.filter { worker in
            worker.state == .unresponsive && (worker.busy > 0 || unserved.contains(where: worker.serves(_:)))
        }
        guard let first = workers.first else { return nil }
        let subject =
            workers.count == 1
            ? "worker \(first.name) has"
            : "\(first.name) and \(MessageText.formatCount(workers.count - 1, "other worker")) have"
        return ClusterAlert(
            .workersUnresponsive, .capacity, "\(subject) stopped responding",
            since: workers.compactMap(\.snapshot?.sinceLastContact).max().map(timestamp))
    }

    private func backlogAlerts(for queue: QueueSummary, waitingTasks rows: [WaitingTasks]) -> [ClusterAlert] {
        guard let age = queue.oldestAge else { return [] }
        func makeAlert(
            _ name: ClusterAlert.Name, cause: ClusterAlert.Cause, for reason: WaitReason,
            ifWaitingLongerThan delay: Duration,
            makeText text: ([TaskKind]) -> String?
        ) -> ClusterAlert? {
            let matching = rows.filter { $0.reason == reason }
            let kinds = Set(matching.compactMap(\.kind)).indexSorted()
            let count: UInt64 = matching.reduce(0) { $0 &+ $1.count }
            guard age > delay, !matching.isEmpty, let text = text(kinds) else {
                return nil
            }
            return ClusterAlert(
                name, cause, "\(text); \(MessageText.formatCount(count, "task")) waiting",
                since: timestamp(ago: age),
                taskType: kinds.count == 1 ? kinds[0].type : nil,
                queue: queue.name)
        }
        return [
            makeAlert(.paused, cause: .setting, for: .paused, ifWaitingLongerThan: Limits.settingAlertDelay) { _ in
                "queue \(queue.name) is paused"
            },
            makeAlert(.atLimit, cause: .setting, for: .limit, ifWaitingLongerThan: Limits.settingAlertDelay) { kinds in
                kinds.contains(where: hasFreeSlot)
                    ? "queue \(queue.name) is held back by a rate or concurrency limit while slots are free" : nil
            },
            makeAlert(.unserved, cause: .capacity, for: .unserved, ifWaitingLongerThan: Limits.noWorkerAlertDelay) {
                kinds in
                let names = kinds.prefix(3).map(\.type) + (kinds.count > 3 ? ["\(kinds.count - 3) more"] : [])
                return
                    "no worker for \(kinds.count == 1 ? "type" : "types") \(MessageText.formatList(names)) in queue \(queue.name)"
            },
            // Suppress the "too few slots" alert if slots are free and the median wait is short. In that case, the
            // oldest task may be waiting for some other reason.
            makeAlert(.tooFewSlots, cause: .capacity, for: .free, ifWaitingLongerThan: Limits.slotAlertDelay) { kinds in
                // SQS consumers are anonymous, so there may be none at all.
                if kinds.map(\.type) == [SQSQueueSettings.typePrefix + queue.name] {
                    return "queue \(queue.name) has too few SQS consumers"
                }
                return kinds.allSatisfy(hasFreeSlot)
                    && (queue.statistics.waits.quantile(0.5) ?? .zero) < Limits.slotAlertDelay
                    ? nil : "queue \(queue.name) has too few slots\(busiestTypeSuffix)"
            },
        ].compactMap(\.self)
    }

    private func hasFreeSlot(for kind: TaskKind) -> Bool {
        workerList.nodes.contains { $0.taskTypes.contains(kind.type) && $0.slots.contains { $0 == nil } }
            || workerList.workers.contains { $0.state == .alive && $0.serves(kind) && $0.busy < $0.slots ?? 1 }
    }

    private var busiestTypeSuffix: String {
        guard let most = types.compactMap(\.stats).max(by: { $0.running < $1.running }), most.running > 0 else {
            return ""
        }
        return " (type \(most.name) is using \(most.running))"
    }

    private func timestamp(ago age: Duration) -> Timestamp {
        Timestamp(milliseconds: now.milliseconds &- age.milliseconds)
    }
}

extension TaskTypeReport {
    /// Whether at least 10% of the type's attempts failed in the last minute. False if there were fewer than
    /// `Limits.minimumAttemptsForAlert` attempts.
    public var isFailing: Bool {
        guard let stats else { return false }
        return stats.completed &+ stats.failed >= Limits.minimumAttemptsForAlert && stats.failureRatio >= 0.1
    }
}

extension TypeStats {
    fileprivate var failureRatio: Double { Double(failed) / max(1, Double(failed) + Double(completed)) }
}

extension ErrorGroup {
    /// The start of the latest burst of this error. A gap longer than `Limits.errorBurstGapMinutes` separates two
    /// bursts.
    fileprivate var startOfLatestBurst: Timestamp {
        let times = minutes.keys.indexSorted()
        let begin = zip(times.dropFirst(), times).reversed().first { $0 &- $1 > Limits.errorBurstGapMinutes }?.0
        return begin.map { Timestamp(milliseconds: $0 &* 60_000) } ?? first
    }
}

extension Limits {
    /// The minimum number of attempts per minute that a task type needs before its failure ratio can raise an alert.
    fileprivate static let minimumAttemptsForAlert: UInt64 = 20
    /// The number of minutes without an error after which a recurrence counts as a new alert.
    fileprivate static let errorBurstGapMinutes: Int64 = 5
    /// How long tasks may wait because of a paused queue or a rate or concurrency limit before an alert is raised.
    fileprivate static let settingAlertDelay = Duration.seconds(600)
    fileprivate static let slotAlertDelay = Duration.seconds(60)
    fileprivate static let noWorkerAlertDelay = Duration.seconds(10)
}
