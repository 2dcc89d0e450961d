import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reads a submitted workflow: JSON in, a valid draft or all that is wrong with it out.
///
/// Its tasks are read as any submitted task is (`SubmissionParser`), after what belongs to workflows alone was taken out:
/// `ref`, `depends_on` (refs of this workflow, or ids of tasks that exist), `compensate`, `gather`, and what is about groups.
struct WorkflowParser {
    /// A task before the refs of all tasks are known.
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
        /// Milliseconds.
        var groupTimeoutMilliseconds: UInt64?
        /// Where it stands in the body.
        var pointer: String
    }

    /// What the tasks of workflows have, and others have not, or otherwise.
    private static let workflowOnlyFields: Set<String> = [
        "ref", "depends_on", "on_dependency_failure", "compensate", "gather", "policy", "group", "after_group",
        "wait_at_most",
    ]

    enum Gather {
        case all
        case some(Int)
    }

    private let now: Timestamp
    /// What the queues of its tasks say where the tasks do not.
    private let settings: ClusterSettings?
    /// They are more tasks for a workflow that exists.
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
    /// More parts follow.
    private(set) var hasMore = false
    /// This part is the last one.
    private(set) var isLast = false
    /// The step that adds these steps.
    private(set) var addedBy: TaskID?

    /// Reads the body.
    ///
    /// - Parameters:
    ///   - key: the header `Idempotency-Key`.
    ///   - settings: what the tasks' queues say where the tasks do not.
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
            try parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
    }

    /// - Parameter known: the steps of a workflow that exists, if these are more tasks for it.
    static func parse(
        _ body: [UInt8], now: Timestamp, key: String? = nil, settings: ClusterSettings? = nil,
        known: [String: TaskID]? = nil
    ) throws(Problem) -> WorkflowDraft {
        var workflow = try WorkflowParser(body, now: now, key: key, settings: settings, isExtension: known != nil)
        return try workflow.validatedDraft(body, known: known ?? [:])
    }

    /// What is wrong with the payload of a task that starts a workflow.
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

    /// All that its tasks are called, and wait for.
    var refs: [String] { Set(tasks.flatMap { [$0.ref] + $0.dependsOn }).sorted() }

    /// - Parameter known: steps that the workflow has already. They are left out of the draft, and may be waited for.
    mutating func validatedDraft(_ body: [UInt8], known: [String: TaskID]) throws(Problem) -> WorkflowDraft {
        var draft = buildDraft(known)
        // The same request is one with the same bytes.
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

    // MARK: The body

    private mutating func readBody(_ parser: inout JSONPullParser) throws(JSONError) {
        let kind = try parser.peek()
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
            if try parser.peek() == .null {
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
        while try parser.nextElement(isFirst: &isFirst) {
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
            guard try parser.peek() == .object else {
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

    // MARK: One task

    /// - Parameter defaultRef: nil: it has to have a ref of its own.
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

    /// Takes out what belongs to workflows alone.
    /// - Returns: the rest, as a task.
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
                taskJSON += JSONWriter.bytes(of: key) + [UInt8(ascii: ":")] + parser.bytes[range]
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

    /// - Returns: an empty name in the place of each signal.
    private func readDependencyNames(
        _ pointer: String, _ reader: inout FieldReader, signals: inout [String]
    ) throws(JSONError) -> [String] {
        guard try reader.expectValue(of: .array, pointer, "an array of refs") else { return [] }
        try reader.parser.beginArray()
        var names: [String] = []
        var isFirst = true
        while try reader.parser.nextElement(isFirst: &isFirst) {
            guard names.count < Limits.dependencies else {
                try reader.parser.skipValue()
                if names.count == Limits.dependencies {
                    reader.reportError(pointer, "must list at most \(Limits.dependencies) tasks")
                    names.append("")
                }
                continue
            }
            let entry = "\(pointer)/\(names.count)"
            if try reader.parser.peek() == .object {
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
        if try reader.parser.peek() == .number {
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

    /// A task that is enqueued later: none of its times can be told now.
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
