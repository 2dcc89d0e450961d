public import ApusPrimitives

/// The task fields for deduplication, signals and step groups, and the task types that Apus reserves.
extension TaskSpec {
    /// A dependency on a signal by name, before the name has been resolved to the task that represents the signal.
    /// Never stored in a ledger.
    public struct Signal: Hashable, Sendable {
        public var name: String
        /// The signal's index in `dependencies.parents`.
        public var position: Int
    }

    /// A step's dependency on all steps of a group.
    public struct Join: Hashable, Sendable {
        /// The group's name. Nil for a callback, which depends on all final steps of the workflow.
        public var group: String?
        /// What happens to the waiting step if a step of the group finishes unsuccessfully.
        public var onFailure: TaskDependencies.FailurePolicy
        /// The maximum wait for the group, in milliseconds after acceptance. The step then starts with the outcomes
        /// that are available. Nil means no timeout.
        public var timeoutMilliseconds: UInt64?

        public init(
            group: String?, onFailure: TaskDependencies.FailurePolicy = .cancel, timeoutMilliseconds: UInt64? = nil
        ) {
            self.group = group
            self.onFailure = onFailure
            self.timeoutMilliseconds = timeoutMilliseconds
        }
    }

    /// The deduplication settings, or nil if the task is not deduplicated. If set, `orderingKey` is derived from the
    /// unique key. See `TaskOwner+Deduplication.swift`.
    public var unique: Uniqueness? {
        get { extendedFields?.unique }
        set { updateExtendedFields { $0.unique = newValue } }
    }
    public var signals: [Signal] {
        get { extendedFields?.signals ?? [] }
        set { updateExtendedFields { $0.signals = newValue } }
    }
    /// The name of the step's group, 1...`Limits.nameBytes` bytes long, or nil if the step belongs to no group. See
    /// `TaskOwner+StepGroups.swift`.
    public var group: String? {
        get { extendedFields?.group }
        set { updateExtendedFields { $0.group = newValue } }
    }
    public var join: Join? {
        get { extendedFields?.join }
        set { updateExtendedFields { $0.join = newValue } }
    }
    /// For a workflow's compensation or callback task, the number of times that the workflow had been retried when this
    /// task was created.
    public var round: UInt32 {
        get { extendedFields?.round ?? 0 }
        set { updateExtendedFields { $0.round = newValue } }
    }

    /// Whether the task is accepted as `blocked` even without dependencies.
    public var startsBlocked: Bool {
        !kind.isRunnable || hasExtendedFields && (join?.group != nil || keyClaim != nil)
    }

    /// The workflow's plan, or nil if the task is not a workflow.
    public var plan: WorkflowPlan? {
        if kind == .workflow, case .root(let plan)? = workflow?.role { plan } else { nil }
    }

    /// Whether the executor must fetch the outcomes of the task's parents in pages, because there may be too many to
    /// send along with the task.
    public var hasPagedParents: Bool {
        if join != nil { return true }
        guard dependencies.parents.count == Limits.dependencies, case .callback? = workflow?.role else { return false }
        return true
    }

    // MARK: Tasks that a client completes

    /// The type of tasks that a client completes and no handler runs. See `TaskOwner+ExternalCompletion.swift`.
    public static let waitType = "apus.wait"
    /// The type of tasks whose payload is a workflow.
    public static let nestedType = "apus.workflow"
    /// The type of the tasks that move the messages of an SQS dead-letter queue. Only the SQS endpoint submits them.
    public static let messageMoveType = reservedTypePrefix + "move_messages"
    /// The type of the built-in step that adds one step per item to its workflow.
    public static let forEachType = "for_each"
    /// The reserved task types that clients may submit.
    public static let submittableTypes = [waitType, nestedType]
    /// The types of Apus's own tasks that a node runs even if it does not serve their queue.
    public static let typesRunInAnyQueue = [deliveryType, messageMoveType, nestedType]
    /// The built-in types. An application's handler of the same name replaces the built-in one.
    public static let builtinTypes: Set<String> = [
        "data", "echo", "email", "exec", "fail", forEachType, "gather", "http", "image", "noop", "process",
        "send_email", "sleep",
    ]
    public static let signalQueue = "signals"
    public static let fileQueue = "files"

    /// Returns the spec of the task that represents a signal. That task is created when the signal is first awaited or
    /// sent.
    ///
    /// - Parameter milliseconds: How long the caller waits for the signal. Nil means the longest allowed wait.
    public static func signalTaskSpec(
        named name: String, waitMilliseconds milliseconds: UInt64?, awaitedBy task: TaskID? = nil
    ) -> TaskSpec {
        let horizon = Limits.horizonMilliseconds
        var spec = TaskSpec(
            type: waitType, queue: signalQueue,
            expiry: min((milliseconds ?? horizon) + Limits.signalGraceMilliseconds, horizon),
            resultTTL: Limits.defaultSignalTTLMilliseconds, metadata: [Label(key: "signal", value: name)],
            orderingKey: reservedKeyPrefix + "signal/" + name)
        spec.unique = Uniqueness(key: name, onRepeat: .keep, until: .end)
        spec.addedBy = task
        return spec
    }

    /// Adds an unresolved signal to the task's dependencies.
    public mutating func addDependency(onSignal name: String) {
        signals.append(Signal(name: name, position: dependencies.parents.count))
        dependencies.parents.append(TaskID(high: 0, low: 0))
    }

    /// Replaces the unresolved signals with the tasks that represent them.
    ///
    /// - Parameter tasks: One task for each element of `signals`, in the same order.
    public mutating func resolveSignals(toTasks tasks: some Sequence<TaskID>) {
        for (signal, task) in zip(signals, tasks) {
            dependencies.parents[signal.position] = task
            if !signalParents.contains(where: { $0.name == signal.name }) {
                signalParents.append(SignalParent(name: signal.name, task: task))
            }
        }
        signals = []
        var none: [ParentOutcome?] = []
        dependencies.removeDuplicateParents(andTheirOutcomes: &none)
    }
}

/// The deduplication settings of a task: how later submissions with the same key are merged into it.
public struct Uniqueness: Hashable, Sendable {
    public enum Repeat: UInt8, Sendable, CaseIterable {
        /// The first submission stays unchanged.
        case keep = 1
        /// The latest submission's payload and delay replace the earlier ones.
        case replace
        /// The payloads are collected in an array.
        case append

        /// The policy's name in the API.
        public var name: String { "\(self)" }
    }

    /// How long the unique key deduplicates submissions. The cases `end` and `period` last beyond the task's start.
    /// They are valid only with `Repeat.keep`, because a started task cannot accept a new payload.
    public enum Until: Hashable, Sendable {
        case start
        case end
        /// A fixed period in milliseconds from the task's acceptance.
        case period(UInt64)
    }

    /// The key as the client submitted it, 1...`Limits.keyBytes` bytes long.
    public var key: String
    public var onRepeat: Repeat
    public var until: Until
    /// The longest time by which repeated submissions can postpone the start, in milliseconds after acceptance. Nil
    /// means no limit. Applies only to `Repeat.replace`.
    public var maxDelayMilliseconds: UInt64?
    /// The number of collected payloads at which the task may start, or nil if there is no such threshold. Applies only
    /// to `Repeat.append`.
    public var size: UInt32?
    /// The end of the fixed time window in which payloads are collected, in milliseconds since 1970, or 0 if there is
    /// no window. Applies only to `Repeat.append`.
    public var window: UInt64
    /// The number of submissions whose payloads the task has received, including its own.
    public var count: UInt32 = 1

    public init(
        key: String, onRepeat: Repeat, until: Until = .start, maxDelayMilliseconds: UInt64? = nil, size: UInt32? = nil,
        window: UInt64 = 0
    ) {
        self.key = key
        self.onRepeat = onRepeat
        self.until = until
        self.maxDelayMilliseconds = maxDelayMilliseconds
        self.size = size
        self.window = window
    }

    /// Returns the ordering key that all tasks with the same queue, type and unique key share. `digest` is the hash of
    /// those three values.
    public static func orderingKey(for digest: BodyDigest) -> String {
        "\(TaskSpec.reservedKeyPrefix)unique/\(String(digest.high, radix: 36)).\(String(digest.low, radix: 36))"
    }

    /// Returns the name of the internal key under which a ledger records which task holds a unique key. `orderingKey`
    /// is the ordering key that was derived from the unique key. The record remains after the task has finished.
    static func uniqueKeyHolderBindingName(forOrderingKey orderingKey: String) -> KeyName {
        KeyName(key: TaskSpec.reservedKeyPrefix + "unique/", orderingKey: orderingKey)
    }
}

extension Limits {
    public static let signalBytes = 200
    /// The default lifetime of a signal's value in milliseconds: a week.
    public static let defaultSignalTTLMilliseconds: UInt64 = 7 * 86_400_000
    /// The milliseconds that are added to a waiting task's timeout to get the lifetime of the signal that it waits for.
    /// The margin ensures that the waiting task times out before the signal expires.
    static let signalGraceMilliseconds: UInt64 = 600_000
    /// The maximum number of payloads that can be appended to one task.
    public static let appendedPayloads = 1_000_000
}
