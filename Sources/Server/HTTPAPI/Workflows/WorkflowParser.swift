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
        /// The value of `wait_at_most`: how long the step waits for `afterGroup`.
        var groupTimeoutMilliseconds: UInt64?
        /// The JSON pointer of the step in the request body.
        var pointer: String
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
    /// The cluster settings, which supply the type and queue defaults for omitted fields.
    private let settings: ClusterSettings?
    /// Whether the request adds steps to an existing workflow.
    let isExtension: Bool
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
    /// The ID of the step that adds these steps, if any.
    private(set) var addedBy: TaskID?

    /// Parses the body. Throws only if the body is not valid JSON; `validatedDraft` reports the validation errors.
    ///
    /// - Parameters:
    ///   - key: The value of the `Idempotency-Key` header.
    ///   - settings: The cluster settings, which supply the type and queue defaults for omitted fields.
    init(
        _ body: [UInt8], now: Timestamp, key: String? = nil, settings: ClusterSettings?, isExtension: Bool
    ) throws(Problem) {
        self.now = now
        idempotencyFields = IdempotencyFields(header: key)
        self.settings = settings
        self.isExtension = isExtension
        do {
            var parser = JSONPullParser(body)
            try readBody(&parser)
            try parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
    }

    /// Parses and validates a workflow.
    ///
    /// - Parameter known: The IDs of the existing steps by ref, if the request adds steps to an existing workflow.
    static func parse(
        _ body: [UInt8], now: Timestamp, key: String? = nil, settings: ClusterSettings? = nil,
        known: [String: TaskID]? = nil
    ) throws(Problem) -> WorkflowDraft {
        var workflow = try WorkflowParser(body, now: now, key: key, settings: settings, isExtension: known != nil)
        return try workflow.validatedDraft(body, known: known ?? [:])
    }

    /// Returns the validation errors in the payload of a nested workflow task.
    static func errors(inNested body: [UInt8], now: Timestamp, settings: ClusterSettings?) -> [ProblemDocument.Item] {
        do {
            let draft = try parse(body, now: now, settings: settings)
            guard draft.idempotency != nil || draft.steps.last?.ref == TaskSpec.gateRef else { return [] }
            let detail = "must not set \"idempotency_key\" or \"more\" in a nested workflow"
            return [ProblemDocument.Item(pointer: "", detail: detail)]
        } catch {
            let errors = error.document.errors
            return errors.isEmpty ? [ProblemDocument.Item(pointer: "", detail: error.document.detail)] : errors
        }
    }

    /// All refs that the parsed steps define or depend on, sorted.
    var refs: [String] { Set(tasks.flatMap { [$0.ref] + $0.dependsOn }).sorted() }

    /// Builds the draft, or throws a problem that lists all validation errors.
    ///
    /// - Parameter known: The steps that the workflow already has. They are left out of the draft, but new steps may
    ///   depend on them.
    mutating func validatedDraft(_ body: [UInt8], known: [String: TaskID]) throws(Problem) -> WorkflowDraft {
        var draft = buildDraft(known)
        // Two workflow submissions count as the same request only if their bytes are equal.
        draft.idempotency = idempotencyFields.idempotency(of: Fingerprint.digest(ofBytes: body))
        if let problem = idempotencyFields.problem { reportError(problem.pointer, problem.detail) }
        guard errors.isEmpty else { throw Problem.invalid(errors, in: "workflow", effect: "nothing was accepted") }
        guard draft.cost <= Limits.workflowBytes else {
            throw Problem.invalid(
                "/tasks", "must be at most \(Limits.workflowBytes) bytes in total, got about \(draft.cost)")
        }
        return draft
    }

    mutating func reportError(_ pointer: String, _ detail: String) {
        guard errors.count < APILimits.reportedErrors else { return }
        errors.append(ProblemDocument.Item(pointer: pointer, detail: detail))
    }

    // MARK: Top-level fields

    private mutating func readBody(_ parser: inout JSONPullParser) throws(JSONError) {
        let kind = try parser.peekValueKind()
        guard kind == .object else {
            try parser.skipValue()
            return reportError("", "must be an object with \"tasks\", got \(kind.name)")
        }
        try parser.beginObject()
        var isFirst = true
        var seenKeys: Set<String> = []
        while let key = try parser.nextKey(isFirst: &isFirst) {
            let pointer = ApusHTTPAPI.pointerSegment(for: key)
            guard seenKeys.insert(key).inserted else {
                try parser.skipValue()
                reportError(pointer, "must not appear more than once")
                continue
            }
            if try parser.peekValueKind() == .null {
                try parser.skipValue()
                continue
            }
            try readMember(key, pointer, &parser)
        }
    }

    private static let members = [
        "name", "tasks", "chain", "gather", "on_task_failure", "on_success", "on_failure", "always", "idempotency_key",
        "idempotency_window", "callback_url", "more",
    ]

    private mutating func readMember(
        _ key: String, _ pointer: String, _ parser: inout JSONPullParser
    ) throws(JSONError) {
        var reader = FieldReader(parser, limit: APILimits.reportedErrors)
        let isForExtension = key == "last" || key == "added_by"
        let isAllowed = isExtension ? key == "tasks" || isForExtension : !isForExtension
        switch isAllowed ? key : "" {
        case "more": hasMore = try reader.readBool(pointer) ?? false
        case "last": isLast = try reader.readBool(pointer) ?? false
        case "added_by":
            guard let text = try reader.readString(pointer) else { break }
            addedBy = TaskID(text)
            if addedBy == nil { reader.reportError(pointer, "must be the task ID of a step, got \(quoted(text))") }
        case "name":
            name = try reader.readString(pointer)
            if let name, !(1...Limits.metadataValueBytes).contains(name.utf8.count) {
                reader.reportError(pointer, "must be 1 to \(Limits.metadataValueBytes) bytes long")
            }
        case "on_task_failure":
            guard let word = try reader.readKeyword(pointer, of: ["stop", "continue", "pause"]) else { break }
            plan.stopsOnFailure = word == "stop"
            plan.pausesOnFailure = word == "pause"
        case "idempotency_key": try idempotencyFields.readKey(pointer, &reader)
        case "idempotency_window": try idempotencyFields.readWindow(pointer, &reader)
        case "callback_url": callbackURL = try reader.readURL(pointer)
        case "tasks", "chain":
            if key == "chain" { hasChain = true } else { hasTaskList = true }
            guard try reader.expectValue(of: .array, pointer, "an array of tasks") else { break }
            parser = reader.parser
            return try readTasks(pointer, isChain: key == "chain", &parser)
        case "gather":
            guard try reader.expectValue(of: .object, pointer) else { break }
            parser = reader.parser
            gatherStep = try readTask(pointer, defaultRef: "gather", &parser)
            return
        case "on_success", "on_failure", "always":
            guard try reader.expectValue(of: .object, pointer) else { break }
            parser = reader.parser
            let occasion = WorkflowPlan.Occasion.allCases.first { $0.name == key }
            if let followUp = try readFollowUp(pointer, &parser), let occasion {
                plan.callbacks.append(WorkflowPlan.Callback(occasion, followUp))
            }
            return
        default:
            try reader.parser.skipValue()
            if isExtension, Self.members.contains(key) {
                reader.reportError(
                    pointer, "is not allowed when adding to a workflow; use only \"tasks\", \"last\" and \"added_by\"")
            } else {
                reader.reportUnknownField(key, pointer, among: Self.members)
            }
        }
        parser = reader.parser
        for error in reader.errors { reportError(error.pointer, error.detail) }
    }

    private mutating func readTasks(
        _ pointer: String, isChain: Bool, _ parser: inout JSONPullParser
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
                        pointer,
                        "must have at most \(Limits.workflowTasks) tasks; for more, put them in a \"group\" and submit the workflow in parts"
                    )
                }
                continue
            }
            let entry = "\(pointer)/\(position)"
            guard try parser.peekValueKind() == .object else {
                try parser.skipValue()
                reportError(entry, "must be an object with \"task_type\"")
                continue
            }
            var task = try readTask(entry, defaultRef: isChain ? "\(position + 1)" : nil, &parser)
            if isChain, !task.dependsOn.isEmpty || !task.signals.isEmpty {
                reportError(
                    entry + "/depends_on", "is not allowed in a chain, where each step waits for the previous one")
            }
            if isChain, let before = tasks.last { task.dependsOn = [before.ref] }
            tasks.append(task)
        }
    }

    // MARK: Steps

    /// Reads one step.
    ///
    /// - Parameter defaultRef: The ref to use if the step has none. If nil, the step must set its own ref.
    private mutating func readTask(
        _ pointer: String, defaultRef: String?, _ parser: inout JSONPullParser
    ) throws(JSONError) -> UnresolvedStep {
        var step = UnresolvedStep(ref: "", pointer: pointer)
        let taskJSON = try extractWorkflowFields(pointer, &parser, into: &step)
        if step.ref.isEmpty {
            if let defaultRef { step.ref = defaultRef } else { reportError(pointer + "/ref", "is required") }
        }
        step.spec = try parseTaskSpec(from: taskJSON, pointer)
        return step
    }

    /// Reads the workflow-only fields of the next object into `step`.
    ///
    /// - Returns: A JSON object with the remaining fields, which describe an ordinary task.
    private mutating func extractWorkflowFields(
        _ pointer: String, _ parser: inout JSONPullParser, into step: inout UnresolvedStep
    ) throws(JSONError) -> [UInt8] {
        var taskJSON: [UInt8] = [UInt8(ascii: "{")]
        try parser.beginObject()
        var isFirst = true
        var seenKeys: Set<String> = []
        while let key = try parser.nextKey(isFirst: &isFirst) {
            let member = pointer + ApusHTTPAPI.pointerSegment(for: key)
            guard Self.workflowOnlyFields.contains(key) else {
                let range = try parser.skipValue()
                if taskJSON.count > 1 { taskJSON.append(UInt8(ascii: ",")) }
                taskJSON += JSONWriter.encodedBytes(of: key) + [UInt8(ascii: ":")] + parser.bytes[range]
                continue
            }
            guard seenKeys.insert(key).inserted else {
                try parser.skipValue()
                reportError(member, "must not appear more than once")
                continue
            }
            var reader = FieldReader(parser, limit: APILimits.reportedErrors)
            switch key {
            case "ref":
                if let ref = try reader.readString(member) {
                    if (1...Limits.nameBytes).contains(ref.utf8.count) {
                        step.ref = ref
                    } else {
                        reader.reportError(member, "must be 1 to \(Limits.nameBytes) bytes long")
                    }
                }
            case "depends_on": step.dependsOn = try readDependencyNames(member, &reader, signals: &step.signals)
            case "group": step.group = try reader.readBoundedString(member, upTo: Limits.nameBytes)
            case "after_group": step.afterGroup = try reader.readBoundedString(member, upTo: Limits.nameBytes)
            case "wait_at_most":
                step.groupTimeoutMilliseconds = try reader.readDuration(member, upTo: Limits.horizonSeconds)
            case "on_dependency_failure": step.policy = try reader.readEnumCase(member, \.name)
            case "gather", "policy": step.gather = try readGatherPolicy(member, &reader)
            default:
                guard try reader.expectValue(of: .object, member) else { break }
                parser = reader.parser
                step.compensation = try readFollowUp(member, &parser)
                reader.parser = parser
            }
            parser = reader.parser
            for error in reader.errors { reportError(error.pointer, error.detail) }
        }
        return taskJSON + [UInt8(ascii: "}")]
    }

    /// Reads a `depends_on` array, and appends its signals to `signals`.
    ///
    /// - Returns: The refs and task IDs, with an empty string at the position of each signal.
    private func readDependencyNames(
        _ pointer: String, _ reader: inout FieldReader, signals: inout [String]
    ) throws(JSONError) -> [String] {
        guard try reader.expectValue(of: .array, pointer, "an array of refs") else { return [] }
        try reader.parser.beginArray()
        var names: [String] = []
        var isFirst = true
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            guard names.count < Limits.dependencies else {
                try reader.parser.skipValue()
                if names.count == Limits.dependencies {
                    reader.reportError(pointer, "must list at most \(Limits.dependencies) tasks")
                    names.append("")
                }
                continue
            }
            let entry = "\(pointer)/\(names.count)"
            if try reader.parser.peekValueKind() == .object {
                let signal = try reader.readSignalDependency(entry)
                if let signal, signals.contains(signal) { reader.reportError(entry, "must not appear more than once") }
                if let signal { signals.append(signal) }
                names.append("")
                continue
            }
            let name = try reader.readString(entry, "a step ref") ?? ""
            if names.contains(name) { reader.reportError(entry, "must not appear more than once") }
            names.append(name)
        }
        return names
    }

    private func readGatherPolicy(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) -> Gather? {
        if try reader.parser.peekValueKind() == .number {
            return try reader.readInteger(pointer, in: 1...Limits.dependencies).map { .some($0) }
        }
        switch try reader.readKeyword(pointer, of: ["all", "any"]) {
        case "all": return .all
        case "any": return .some(1)
        default: return nil
        }
    }

    private mutating func parseTaskSpec(from json: [UInt8], _ pointer: String) throws(JSONError) -> TaskSpec? {
        var parser = JSONPullParser(json)
        switch try SubmissionParser.parse(&parser, now: now, settings: settings) {
        case .spec(let spec):
            guard spec.homeShard == nil else {
                reportError(
                    pointer,
                    "must not set " + (spec.unique == nil ? "" : "\"unique\", ")
                        + "\"idempotency_key\" or \"ordering_key\"; set the idempotency key on the workflow, "
                        + "and order steps with \"depends_on\"")
                return nil
            }
            return spec
        case .invalid(let items):
            for item in items { reportError(pointer + item.pointer, item.detail) }
            return nil
        }
    }

    /// Reads a callback or compensation task. Such a task is enqueued at an unknown later time, so it cannot set a
    /// start time or expiry.
    private mutating func readFollowUp(_ pointer: String, _ parser: inout JSONPullParser) throws(JSONError) -> FollowUp?
    {
        let range = try parser.skipValue()
        guard let spec = try parseTaskSpec(from: Array(parser.bytes[range]), pointer) else { return nil }
        let plain = TaskSpec(
            type: spec.type, payload: spec.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout)
        guard !spec.isExternalWait else {
            reportError(
                pointer + "/task_type",
                "cannot be \(TaskSpec.waitType) in a compensation or an on_success, on_failure or always task")
            return nil
        }
        guard spec == plain else {
            reportError(
                pointer,
                "can only set task_type, payload, queue, priority, max_retries, retry and timeout")
            return nil
        }
        return FollowUp(
            type: spec.type, payload: spec.payload, queue: spec.queue, priority: spec.priority, retry: spec.retry,
            timeout: spec.timeout)
    }
}
