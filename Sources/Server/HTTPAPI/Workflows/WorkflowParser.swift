import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses a workflow submission into a valid draft, or reports all its validation errors.
///
/// The parser first extracts each step's workflow-only fields: `ref`, `depends_on` (refs of this workflow or IDs of
/// existing tasks), `compensate`, `gather` and the group fields. `SubmissionParser` then parses the remaining fields as
/// an ordinary task.
struct WorkflowParser {
    /// A parsed step whose dependencies have not been resolved yet.
    struct UnresolvedStep {
        var ref: String
        var spec: TaskSpec?
        var dependsOn: [String] = []
        var policy: TaskDependencies.FailurePolicy?
        var gather: Gather?
        var compensation: FollowUp?
        var signals: [String] = []
        var group: String?
        var afterGroup: String?
        /// The value of `wait_at_most`: how long the step waits for the steps in `afterGroup`. Nil means no limit.
        var groupTimeoutMilliseconds: UInt64?
        /// The JSON pointer of the step in the request body.
        var pointer: String
        /// The validation errors of a step that is being added. They count only if the workflow lacks the step, because a
        /// repeated request may have become invalid, for example after its `expires_at`.
        var errors: [ProblemDocument.Item] = []
    }

    /// The fields that only workflow steps have, or that have a different meaning in a step.
    private static let workflowOnlyFields: Set<String> = [
        "ref", "depends_on", "on_dependency_failure", "compensate", "gather", "policy", "group", "after_group",
        "wait_at_most",
    ]

    enum Gather {
        case all
        case some(Int)
    }

    private let now: Timestamp
    /// The cluster settings, which supply the type and queue defaults for omitted fields. If nil, no such defaults
    /// apply.
    private let settings: ClusterSettings?
    /// Whether the request adds steps to an existing workflow.
    let isExtension: Bool
    /// What encloses the workflow, if it is nested.
    private let keyContext: KeyContext
    private var idempotencyFields: IdempotencyFields
    private(set) var errors: [ProblemDocument.Item] = []
    private(set) var name: String?
    private(set) var callbackURL: String?
    private(set) var plan = WorkflowPlan()
    var tasks: [UnresolvedStep] = []
    private(set) var hasTaskList = false
    private(set) var hasChain = false
    private(set) var gatherStep: UnresolvedStep?
    /// Whether further parts of the workflow will follow.
    private(set) var hasMore = false
    /// Whether this request is the last part of a multi-part workflow.
    private(set) var isLast = false
    /// The ID of the existing step that is adding these steps to its workflow. Nil if the request has no `added_by`.
    private(set) var addedBy: TaskID?

    /// Parses the body. Throws only if the body is not valid JSON; `validatedDraft` reports the validation errors.
    ///
    /// - Parameters:
    ///   - idempotencyKey: The value of the `Idempotency-Key` header, or nil if the header is absent.
    ///   - settings: The cluster settings, which supply the type and queue defaults for omitted fields.
    init(
        _ body: [UInt8], now: Timestamp, idempotencyKey: String? = nil, settings: ClusterSettings?, isExtension: Bool,
        keyContext: KeyContext = KeyContext()
    ) throws(Problem) {
        self.keyContext = keyContext
        self.now = now
        idempotencyFields = IdempotencyFields(header: idempotencyKey)
        self.settings = settings
        self.isExtension = isExtension
        do {
            var parser = JSONPullParser(body)
            try readRequestBody(from: &parser)
            try parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
    }

    /// Parses and validates a workflow.
    static func parse(
        _ body: [UInt8], now: Timestamp, idempotencyKey: String? = nil, settings: ClusterSettings? = nil,
        keyContext: KeyContext = KeyContext()
    ) throws(Problem) -> WorkflowDraft {
        var workflow = try WorkflowParser(
            body, now: now, idempotencyKey: idempotencyKey, settings: settings, isExtension: false,
            keyContext: keyContext)
        return try workflow.validatedDraft(requestBody: body, existingStepIDs: [:])
    }

    /// Returns the validation errors in the payload of a nested workflow task.
    static func validationErrors(
        inNestedWorkflow body: [UInt8], now: Timestamp, settings: ClusterSettings?,
        keyContext: KeyContext = KeyContext()
    ) -> [ProblemDocument.Item] {
        do {
            let draft = try parse(body, now: now, settings: settings, keyContext: keyContext)
            guard draft.idempotency != nil || draft.steps.last?.ref == TaskSpec.gateRef else { return [] }
            let detail = "must not set \"idempotency_key\" or \"more\" in a nested workflow"
            return [ProblemDocument.Item(pointer: "", detail: detail)]
        } catch {
            let errors = error.document.errors
            return errors.isEmpty ? [ProblemDocument.Item(pointer: "", detail: error.document.detail)] : errors
        }
    }

    /// The request's idempotency key and digest, whether or not the workflow is valid.
    func idempotency(requestBody body: [UInt8]) -> TaskSpec.Idempotency? {
        // Two workflow submissions count as the same request only if their bytes are equal.
        idempotencyFields.idempotencySettings(bodyDigest: Fingerprint.digest(ofBytes: body))
    }

    /// The sorted refs (step names) that the parsed steps define or depend on.
    var refs: [String] { Set(tasks.flatMap { [$0.ref] + $0.dependsOn }).indexSorted() }

    /// Builds the workflow draft, or throws a problem that lists all validation errors.
    ///
    /// - Parameter existingStepIDs: The IDs of the workflow's existing steps, keyed by ref. These steps are left out of
    ///   the draft, but new steps may depend on them.
    mutating func validatedDraft(requestBody body: [UInt8], existingStepIDs: [String: TaskID]) throws(Problem)
        -> WorkflowDraft
    {
        var draft = buildDraft(existingStepIDs: existingStepIDs)
        draft.idempotency = idempotency(requestBody: body)
        if let problem = idempotencyFields.problem {
            reportError(atJSONPointer: problem.pointer, detail: problem.detail)
        }
        guard errors.isEmpty else { throw Problem.invalid(errors, in: "workflow", effect: "nothing was accepted") }
        guard draft.cost <= Limits.workflowBytes else {
            throw Problem.invalid(
                at: "/tasks", "must be at most \(Limits.workflowBytes) bytes in total, got about \(draft.cost)")
        }
        return draft
    }

    mutating func reportError(atJSONPointer pointer: String, detail: String) {
        guard errors.count < APILimits.reportedErrors else { return }
        errors.append(ProblemDocument.Item(pointer: pointer, detail: detail))
    }

    // MARK: Top-level fields

    private mutating func readRequestBody(from parser: inout JSONPullParser) throws(JSONError) {
        let kind = try parser.peekValueKind()
        guard kind == .object else {
            try parser.skipValue()
            return reportError(atJSONPointer: "", detail: "must be an object with \"tasks\", got \(kind.name)")
        }
        try parser.beginObject()
        var isFirst = true
        var seenKeys: Set<String> = []
        while let key = try parser.readNextKey(isFirst: &isFirst) {
            let pointer = ApusHTTPAPI.jsonPointerSegment(for: key)
            guard seenKeys.insert(key).inserted else {
                try parser.skipValue()
                reportError(atJSONPointer: pointer, detail: "must not appear more than once")
                continue
            }
            if try parser.peekValueKind() == .null {
                try parser.skipValue()
                continue
            }
            try readTopLevelField(named: key, atJSONPointer: pointer, from: &parser)
        }
    }

    private static let members = [
        "name", "tasks", "chain", "gather", "on_task_failure", "on_success", "on_failure", "always", "idempotency_key",
        "idempotency_window", "callback_url", "more",
    ]

    private mutating func readTopLevelField(
        named key: String, atJSONPointer pointer: String, from parser: inout JSONPullParser
    ) throws(JSONError) {
        var reader = FieldReader(parser, limit: APILimits.reportedErrors)
        let isForExtension = key == "last" || key == "added_by"
        let isAllowed = isExtension ? key == "tasks" || isForExtension : !isForExtension
        switch isAllowed ? key : "" {
        case "more": hasMore = try reader.readBool(at: pointer) ?? false
        case "last": isLast = try reader.readBool(at: pointer) ?? false
        case "added_by":
            guard let text = try reader.readString(at: pointer) else { break }
            addedBy = TaskID(text)
            if addedBy == nil { reader.reportError(at: pointer, "must be the task ID of a step, got \(quoted(text))") }
        case "name":
            name = try reader.readString(at: pointer)
            if let name, !(1...Limits.metadataValueBytes).contains(name.utf8.count) {
                reader.reportError(at: pointer, "must be 1 to \(Limits.metadataValueBytes) bytes long")
            }
        case "on_task_failure":
            guard let word = try reader.readKeyword(at: pointer, allowedValues: ["stop", "continue", "pause"]) else {
                break
            }
            plan.stopsOnFailure = word == "stop"
            plan.pausesOnFailure = word == "pause"
        case "idempotency_key": try idempotencyFields.readKey(at: pointer, from: &reader)
        case "idempotency_window": try idempotencyFields.readWindow(at: pointer, from: &reader)
        case "callback_url": callbackURL = try reader.readURL(at: pointer)
        case "tasks", "chain":
            if key == "chain" { hasChain = true } else { hasTaskList = true }
            guard try reader.validateNextValueKind(.array, at: pointer, describedAs: "an array of tasks") else { break }
            parser = reader.parser
            return try readSteps(atJSONPointer: pointer, isChain: key == "chain", from: &parser)
        case "gather":
            guard try reader.validateNextValueKind(.object, at: pointer) else { break }
            parser = reader.parser
            gatherStep = try readStep(atJSONPointer: pointer, defaultRef: "gather", from: &parser)
            return
        case "on_success", "on_failure", "always":
            guard try reader.validateNextValueKind(.object, at: pointer) else { break }
            parser = reader.parser
            let occasion = WorkflowPlan.Occasion.allCases.first { $0.name == key }
            if let followUp = try readFollowUpTask(atJSONPointer: pointer, from: &parser), let occasion {
                plan.callbacks.append(WorkflowPlan.Callback(occasion, followUp))
            }
            return
        default:
            try reader.parser.skipValue()
            if isExtension, Self.members.contains(key) {
                reader.reportError(
                    at: pointer,
                    "is not allowed when adding to a workflow; use only \"tasks\", \"last\" and \"added_by\"")
            } else {
                reader.reportUnknownField(key, at: pointer, knownNames: Self.members)
            }
        }
        parser = reader.parser
        for error in reader.errors { reportError(atJSONPointer: error.pointer, detail: error.detail) }
    }

    private mutating func readSteps(
        atJSONPointer pointer: String, isChain: Bool, from parser: inout JSONPullParser
    ) throws(JSONError) {
        try parser.beginArray()
        var isFirst = true
        var position = 0
        while try parser.advanceToNextElement(isFirst: &isFirst) {
            defer { position += 1 }
            guard position < Limits.workflowTasks else {
                try parser.skipValue()
                if position == Limits.workflowTasks {
                    reportError(
                        atJSONPointer: pointer,
                        detail:
                            "must have at most \(Limits.workflowTasks) tasks; for more, put them in a \"group\" and submit the workflow in parts"
                    )
                }
                continue
            }
            let entry = "\(pointer)/\(position)"
            guard try parser.peekValueKind() == .object else {
                try parser.skipValue()
                reportError(atJSONPointer: entry, detail: "must be an object with \"task_type\"")
                continue
            }
            var task = try readStep(atJSONPointer: entry, defaultRef: isChain ? "\(position + 1)" : nil, from: &parser)
            if isChain, !task.dependsOn.isEmpty || !task.signals.isEmpty {
                reportError(
                    atJSONPointer: entry + "/depends_on",
                    detail: "is not allowed in a chain, where each step waits for the previous one")
            }
            if isChain, let before = tasks.last { task.dependsOn = [before.ref] }
            tasks.append(task)
        }
    }

    // MARK: Steps

    /// Reads one workflow step.
    ///
    /// - Parameter defaultRef: The ref (step name) to use if the step has none. If nil, the step must set its own ref.
    private mutating func readStep(
        atJSONPointer pointer: String, defaultRef: String?, from parser: inout JSONPullParser
    ) throws(JSONError) -> UnresolvedStep {
        var step = UnresolvedStep(ref: "", pointer: pointer)
        let earlierErrorCount = errors.count
        let taskJSON = try extractWorkflowFields(atJSONPointer: pointer, from: &parser, into: &step)
        if step.ref.isEmpty {
            if let defaultRef {
                step.ref = defaultRef
            } else {
                reportError(atJSONPointer: pointer + "/ref", detail: "is required")
            }
        }
        step.spec = try parseTaskSpec(from: taskJSON, source: .step, atJSONPointer: pointer)
        if isExtension {
            step.errors = Array(errors[earlierErrorCount...])
            errors.removeLast(step.errors.count)
        }
        return step
    }

    /// Reads the workflow-only fields of the next object into `step`.
    ///
    /// - Returns: A JSON object with the remaining fields, which describe an ordinary task.
    private mutating func extractWorkflowFields(
        atJSONPointer pointer: String, from parser: inout JSONPullParser, into step: inout UnresolvedStep
    ) throws(JSONError) -> [UInt8] {
        var taskJSON: [UInt8] = [UInt8(ascii: "{")]
        try parser.beginObject()
        var isFirst = true
        var seenKeys: Set<String> = []
        while let key = try parser.readNextKey(isFirst: &isFirst) {
            let member = pointer + ApusHTTPAPI.jsonPointerSegment(for: key)
            guard Self.workflowOnlyFields.contains(key) else {
                let range = try parser.skipValue()
                if taskJSON.count > 1 { taskJSON.append(UInt8(ascii: ",")) }
                taskJSON += JSONWriter.encodedBytes(of: key) + [UInt8(ascii: ":")] + parser.bytes[range]
                continue
            }
            guard seenKeys.insert(key).inserted else {
                try parser.skipValue()
                reportError(atJSONPointer: member, detail: "must not appear more than once")
                continue
            }
            var reader = FieldReader(parser, limit: APILimits.reportedErrors)
            switch key {
            case "ref":
                if let ref = try reader.readString(at: member) {
                    if (1...Limits.nameBytes).contains(ref.utf8.count) {
                        step.ref = ref
                    } else {
                        reader.reportError(at: member, "must be 1 to \(Limits.nameBytes) bytes long")
                    }
                }
            case "depends_on":
                step.dependsOn = try readDependencyNames(
                    atJSONPointer: member, from: &reader, appendingSignalsTo: &step.signals)
            case "group": step.group = try reader.readBoundedString(at: member, maxBytes: Limits.nameBytes)
            case "after_group": step.afterGroup = try reader.readBoundedString(at: member, maxBytes: Limits.nameBytes)
            case "wait_at_most":
                step.groupTimeoutMilliseconds = try reader.readSecondsAsMilliseconds(
                    at: member, maxSeconds: Limits.horizonSeconds)
            case "on_dependency_failure": step.policy = try reader.readEnumCase(at: member, nameOfCase: \.name)
            case "gather", "policy": step.gather = try readGatherPolicy(atJSONPointer: member, from: &reader)
            default:
                guard try reader.validateNextValueKind(.object, at: member) else { break }
                parser = reader.parser
                step.compensation = try readFollowUpTask(atJSONPointer: member, from: &parser)
                reader.parser = parser
            }
            parser = reader.parser
            for error in reader.errors { reportError(atJSONPointer: error.pointer, detail: error.detail) }
        }
        return taskJSON + [UInt8(ascii: "}")]
    }

    /// Reads a step's `depends_on` array, whose elements name other tasks or signals. Signal names are appended to
    /// `appendingSignalsTo`.
    ///
    /// - Returns: One string per element: the ref (step name) or task ID, or an empty string for a signal.
    private func readDependencyNames(
        atJSONPointer pointer: String, from reader: inout FieldReader, appendingSignalsTo: inout [String]
    ) throws(JSONError) -> [String] {
        guard try reader.validateNextValueKind(.array, at: pointer, describedAs: "an array of refs") else { return [] }
        try reader.parser.beginArray()
        var names: [String] = []
        var isFirst = true
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            guard names.count < Limits.dependencies else {
                try reader.parser.skipValue()
                if names.count == Limits.dependencies {
                    reader.reportError(at: pointer, "must list at most \(Limits.dependencies) tasks")
                    names.append("")
                }
                continue
            }
            let entry = "\(pointer)/\(names.count)"
            if try reader.parser.peekValueKind() == .object {
                let signal = try reader.readSignalDependency(at: entry)
                if let signal, appendingSignalsTo.contains(signal) {
                    reader.reportError(at: entry, "must not appear more than once")
                }
                if let signal { appendingSignalsTo.append(signal) }
                names.append("")
                continue
            }
            let name = try reader.readString(at: entry, describedAs: "a step ref") ?? ""
            if names.contains(name) { reader.reportError(at: entry, "must not appear more than once") }
            names.append(name)
        }
        return names
    }

    private func readGatherPolicy(atJSONPointer pointer: String, from reader: inout FieldReader) throws(JSONError)
        -> Gather?
    {
        if try reader.parser.peekValueKind() == .number {
            return try reader.readInteger(at: pointer, in: 1...Limits.dependencies).map { .some($0) }
        }
        switch try reader.readKeyword(at: pointer, allowedValues: ["all", "any"]) {
        case "all": return .all
        case "any": return .some(1)
        default: return nil
        }
    }

    private mutating func parseTaskSpec(from json: [UInt8], source: KeyContext.Source, atJSONPointer pointer: String)
        throws(JSONError) -> TaskSpec?
    {
        var parser = JSONPullParser(json)
        var context = keyContext
        context.source = source
        switch try SubmissionParser.parse(&parser, now: now, settings: settings, keyContext: context) {
        case .spec(let spec):
            guard spec.idempotency == nil else {
                reportError(
                    atJSONPointer: pointer,
                    detail: "must not set \"idempotency_key\"; set the idempotency key on the workflow")
                return nil
            }
            return spec
        case .invalid(let items):
            for item in items { reportError(atJSONPointer: pointer + item.pointer, detail: item.detail) }
            return nil
        }
    }

    /// Reads a callback or compensation task. Such a task is enqueued at an unknown later time, so it cannot set a
    /// start time or expiry. Returns nil after reporting a validation error.
    private mutating func readFollowUpTask(atJSONPointer pointer: String, from parser: inout JSONPullParser)
        throws(JSONError) -> FollowUp?
    {
        let range = try parser.skipValue()
        guard let spec = try parseTaskSpec(from: Array(parser.bytes[range]), source: .followUp, atJSONPointer: pointer)
        else { return nil }
        var plain = TaskSpec(
            type: spec.type, payload: spec.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout, delivery: spec.delivery, resultTTL: spec.resultTTL, fairnessKey: spec.fairnessKey)
        plain.keyClaim = spec.keyClaim
        guard !spec.kind.isCompletedExternally else {
            reportError(
                atJSONPointer: pointer + "/task_type",
                detail: "cannot be \(TaskSpec.waitType) in a compensation or an on_success, on_failure or always task")
            return nil
        }
        guard spec == plain else {
            reportError(
                atJSONPointer: pointer,
                detail:
                    "can only set task_type, payload, queue, priority, max_retries, retry, timeout, delivery, result_ttl, fairness_key and ordering_key"
            )
            return nil
        }
        var followUp = FollowUp(
            type: spec.type, payload: spec.payload, queue: spec.queue, priority: spec.priority, retry: spec.retry,
            timeout: spec.timeout)
        followUp.delivery = spec.delivery
        followUp.fairnessKey = spec.fairnessKey
        followUp.orderingKey = spec.keyClaim?.orderingKey
        if spec.resultTTL != TaskSpec(type: spec.type).resultTTL { followUp.resultTTL = spec.resultTTL }
        return followUp
    }
}
