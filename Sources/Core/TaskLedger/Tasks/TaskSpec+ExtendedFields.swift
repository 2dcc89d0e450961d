public import ApusPrimitives

/// What a task says that nodes of Apus 1.1 cannot read. It is written only when the vocabulary of the view allows it.
extension TaskSpec {
    /// A signal among the dependencies, as long as no task stands for it. No ledger has this.
    public struct Signal: Hashable, Sendable {
        public var name: String
        /// Its place among the parents.
        public var position: Int
    }

    /// How a step waits for all steps of a group.
    public struct Join: Hashable, Sendable {
        /// Nil: of a callback, whose parents are all last steps.
        public var group: String?
        /// What it does when one of them does not complete.
        public var onFailure: TaskDependencies.FailurePolicy
        /// Milliseconds from its acceptance after which it begins with what is there; nil: it does not.
        public var timeoutMilliseconds: UInt64?

        public init(
            group: String?, onFailure: TaskDependencies.FailurePolicy = .cancel, timeoutMilliseconds: UInt64? = nil
        ) {
            self.group = group
            self.onFailure = onFailure
            self.timeoutMilliseconds = timeoutMilliseconds
        }
    }

    /// Its ordering key is then the lane of its unique key. See `TakingIn`.
    public var unique: Uniqueness? {
        get { extendedFields?.unique }
        set { updateExtendedFields { $0.unique = newValue } }
    }
    public var signals: [Signal] {
        get { extendedFields?.signals ?? [] }
        set { updateExtendedFields { $0.signals = newValue } }
    }
    /// Of a step: 1...`Limits.nameBytes` bytes. See `Groups`.
    public var group: String? {
        get { extendedFields?.group }
        set { updateExtendedFields { $0.group = newValue } }
    }
    public var join: Join? {
        get { extendedFields?.join }
        set { updateExtendedFields { $0.join = newValue } }
    }
    /// Of a compensation or a callback: how often its workflow had been run again. See `Mending`.
    public var round: UInt32 {
        get { extendedFields?.round ?? 0 }
        set { updateExtendedFields { $0.round = newValue } }
    }

    /// Whether it has a field that `novelties` keeps.
    public var hasExtendedFields: Bool { extendedFields != nil }

    /// Whether every member has to be newer than Apus 1.1 for it.
    public var needsNewFeatureLevel: Bool {
        hasExtendedFields || isExternalWait || type == Self.nestedType || plan?.pausesOnFailure == true
    }

    /// It is blocked when it is accepted, also without dependencies.
    public var startsBlocked: Bool { isExternalWait || isWorkflow || join?.group != nil }

    /// Of a workflow.
    public var plan: WorkflowPlan? { if case .root(let plan)? = workflow?.role { plan } else { nil } }

    /// Whether not all of its parents may be handed to it: they are asked for in pages.
    public var hasPagedParents: Bool {
        if join != nil { return true }
        guard dependencies.parents.count == Limits.dependencies, case .callback? = workflow?.role else { return false }
        return true
    }

    // MARK: Tasks that a client completes

    /// The type of tasks that nobody runs. See `Answering`.
    public static let waitType = "apus.wait"
    /// The type of tasks whose payload is a workflow.
    public static let nestedType = "apus.workflow"
    /// Those of the cluster's own types that clients may submit.
    public static let submittableTypes = [waitType, nestedType]
    public static let signalQueue = "signals"
    public static let fileQueue = "files"

    public var isExternalWait: Bool { type == Self.waitType }
    public var isSignal: Bool { isExternalWait && unique != nil }
    /// It is a signal or an uploaded file, whose value the ledger keeps for the whole `resultTTL`.
    public var storesValue: Bool { isExternalWait && (unique != nil || queue == Self.fileQueue && workflow == nil) }

    /// The task that stands for a signal: who waits for it, or who sends it, makes it.
    ///
    /// - Parameter milliseconds: for how long it is waited for; nil: for as long as may be.
    public static func signal(_ name: String, awaitedFor milliseconds: UInt64?) -> TaskSpec {
        let horizon = Limits.horizonMilliseconds
        var spec = TaskSpec(
            type: waitType, queue: signalQueue,
            expiry: min((milliseconds ?? horizon) + Limits.signalGraceMilliseconds, horizon),
            resultTTL: Limits.defaultSignalTTLMilliseconds, metadata: [Label(key: "signal", value: name)],
            orderingKey: reservedKeyPrefix + "signal/" + name)
        spec.unique = Uniqueness(key: name, onRepeat: .keep, until: .end)
        return spec
    }

    /// Adds a signal to its dependencies.
    public mutating func depend(onSignal name: String) {
        signals.append(Signal(name: name, position: dependencies.parents.count))
        dependencies.parents.append(TaskID(high: 0, low: 0))
    }

    /// - Parameter tasks: which stand for its signals, in their order.
    public mutating func resolveSignals(_ tasks: some Sequence<TaskID>) {
        for (signal, task) in zip(signals, tasks) {
            dependencies.parents[signal.position] = task
            if !signalParents.contains(where: { $0.name == signal.name }) {
                signalParents.append(SignalParent(name: signal.name, task: task))
            }
        }
        signals = []
        var none: [ParentOutcome?] = []
        dependencies.removeDuplicateParents(&none)
    }
}

/// How a task takes in later requests with the same key.
public struct Uniqueness: Hashable, Sendable {
    public enum Repeat: UInt8, Sendable, CaseIterable {
        /// The first request stays as it is.
        case keep = 1
        /// The latest payload and delay count.
        case replace
        /// The payloads gather in an array.
        case append

        /// The names that clients see.
        public var name: String { "\(self)" }
    }

    /// How long the key counts. All but the first are for `keep`: a task that has begun takes no payload.
    public enum Until: Hashable, Sendable {
        case start
        case end
        /// Milliseconds from its acceptance.
        case period(UInt64)
    }

    /// As its client says it: 1...`Limits.keyBytes` bytes.
    public var key: String
    public var onRepeat: Repeat
    public var until: Until
    /// Of `replace`: milliseconds from its acceptance after which nothing puts it off any more.
    public var maxDelayMilliseconds: UInt64?
    /// Of `append`: with so many payloads it may start.
    public var size: UInt32?
    /// Of `append`: the end of its tumbling window, in milliseconds since 1970; 0: it has none.
    public var window: UInt64
    /// The requests whose payloads it has taken, its own included.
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

    /// The ordering key of tasks whose queue, type and unique key have this digest.
    public static func orderingKey(for digest: BodyDigest) -> String {
        "\(TaskSpec.reservedKeyPrefix)unique/\(String(digest.high, radix: 36)).\(String(digest.low, radix: 36))"
    }

    /// Under which a lane names the task that counts for it beyond its end.
    static func holderKey(of lane: String) -> KeyName {
        KeyName(key: TaskSpec.reservedKeyPrefix + "unique/", orderingKey: lane)
    }
}

extension Limits {
    public static let signalBytes = 200
    /// The default lifetime of a signal's value in milliseconds: a week.
    public static let defaultSignalTTLMilliseconds: UInt64 = 7 * 86_400_000
    /// Milliseconds by which a signal outlasts who waits for it, whose own time is to end first.
    static let signalGraceMilliseconds: UInt64 = 600_000
    /// Payloads that one task may gather.
    public static let appendedPayloads = 1_000_000
}
