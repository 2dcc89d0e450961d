/// What a ledger's record stands for. Everything that must be durable is stored as a `TaskRecord`, and the kind follows
/// from its spec.
///
/// Ask for one of the properties where possible. Their switches have no default, so a new kind must decide each of them.
public enum RecordKind: Sendable, CaseIterable {
    /// A task that a handler runs.
    case task
    /// The root of a workflow. See `Workflow.swift`.
    case workflow
    /// The placeholder of another ledger's task at the home of its key. See `Reservation`.
    case reservation
    /// An `apus.wait` task that a client has submitted. See `TaskOwner+ExternalCompletion.swift`.
    case approval
    /// A signal, which is completed when it is sent. See `TaskOwner+Signals.swift`.
    case signal
    /// An uploaded file, whose content is the record's result.
    case file
    /// The step that keeps a workflow open until its last part has been submitted.
    case gate

    /// Whether clients can read, list, cancel or change the record, or depend on it.
    public var isVisibleToClients: Bool {
        switch self {
        case .task, .workflow, .approval, .signal, .file, .gate: true
        case .reservation: false
        }
    }

    /// Whether the record is a task of its queue, and so appears in counts, metrics, traces and bulk changes.
    public var isCounted: Bool {
        switch self {
        case .task, .approval, .signal, .file, .gate: true
        case .workflow, .reservation: false
        }
    }

    /// Whether the record can become ready and be leased. All others are `blocked` until they end.
    public var isRunnable: Bool {
        switch self {
        case .task: true
        case .workflow, .reservation, .approval, .signal, .file, .gate: false
        }
    }

    /// Whether a request completes the record, instead of a handler or its owner.
    public var isCompletedExternally: Bool {
        switch self {
        case .approval, .signal, .file, .gate: true
        case .task, .workflow, .reservation: false
        }
    }

    /// Whether the record exists for its result, which the ledger therefore keeps for the whole `resultTTL`.
    public var storesValue: Bool {
        switch self {
        case .signal, .file: true
        case .task, .workflow, .reservation, .approval, .gate: false
        }
    }
}

extension RecordKind {
    /// Derives the value that `TaskSpec.kind` stores.
    init(of spec: TaskSpec) {
        if spec.hasOptionalFields, case .root? = spec.workflow?.role {
            self = .workflow
        } else if spec.hasExtendedFields, spec.reservation != nil {
            self = .reservation
        } else if spec.type != TaskSpec.waitType {
            self = .task
        } else if spec.unique != nil {
            self = .signal
        } else if let step = spec.workflow {
            self = step.ref.hasPrefix(TaskSpec.gateRef) ? .gate : .approval
        } else {
            self = spec.queue == TaskSpec.fileQueue ? .file : .approval
        }
    }
}
