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
    struct Raw {
        var ref: String
        var spec: TaskSpec?
        var needs: [String] = []
        var policy: TaskDependencies.FailurePolicy?
        var gather: Gather?
        var compensation: FollowUp?
        var signals: [String] = []
        var group: String?
        var afterGroup: String?
        /// Milliseconds.
        var patience: UInt64?
        /// Where it stands in the body.
        var pointer: String
    }

    /// What the tasks of workflows have, and others have not, or otherwise.
    private static let own: Set<String> = [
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
    private var keys: KeyFields
    private(set) var errors: [ProblemDocument.Item] = []
    private(set) var name: String?
    private(set) var callbackURL: String?
    private(set) var plan = WorkflowPlan()
    var tasks: [Raw] = []
    private(set) var hasList = false
    private(set) var hasChain = false
    private(set) var gathered: Raw?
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
        keys = KeyFields(header: key)
        self.settings = settings
        self.isExtension = isExtension
        do {
            var parser = JSONPullParser(body)
            try read(&parser)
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
        return try workflow.finish(body, known: known ?? [:])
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
    var refs: [String] { Set(tasks.flatMap { [$0.ref] + $0.needs }).sorted() }

    /// - Parameter known: steps that the workflow has already. They are left out of the draft, and may be waited for.
    mutating func finish(_ body: [UInt8], known: [String: TaskID]) throws(Problem) -> WorkflowDraft {
        var draft = draft(known)
        // The same request is one with the same bytes.
        draft.idempotency = keys.idempotency(of: Fingerprint.of(body))
        if let problem = keys.problem { report(problem.pointer, problem.detail) }
        guard errors.isEmpty else { throw Problem.invalid(errors, in: "workflow", effect: "nothing was accepted") }
        guard draft.cost <= Limits.workflowBytes else {
            throw Problem.invalid(
                "/tasks", "must be at most \(Limits.workflowBytes) bytes in total, got about \(draft.cost)")
        }
        return draft
    }

    mutating func report(_ pointer: String, _ detail: String) {
        guard errors.count < APILimits.reportedErrors else { return }
        errors.append(ProblemDocument.Item(pointer: pointer, detail: detail))
    }

    // MARK: The body

    private mutating func read(_ parser: inout JSONPullParser) throws(JSONError) {
        let kind = try parser.peek()
        guard kind == .object else {
            try parser.skipValue()
            return report("", "must be an object with \"tasks\", got \(kind.name)")
        }
        try parser.beginObject()
        var isFirst = true
        var met: Set<String> = []
        while let key = try parser.nextKey(isFirst: &isFirst) {
            let pointer = ApusHTTPAPI.pointer(to: key)
            guard met.insert(key).inserted else {
                try parser.skipValue()
                report(pointer, "must not appear more than once")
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
        case "more": hasMore = try reader.bool(pointer) ?? false
        case "last": isLast = try reader.bool(pointer) ?? false
        case "added_by":
            guard let text = try reader.string(pointer) else { break }
            addedBy = TaskID(text)
            if addedBy == nil { reader.report(pointer, "must be the task ID of a step, got \(quoted(text))") }
        case "name":
            name = try reader.string(pointer)
            if let name, !(1...Limits.metadataValueBytes).contains(name.utf8.count) {
                reader.report(pointer, "must be 1 to \(Limits.metadataValueBytes) bytes long")
            }
        case "on_task_failure":
            guard let word = try reader.word(pointer, of: ["stop", "continue", "pause"]) else { break }
            plan.stopsOnFailure = word == "stop"
            plan.pausesOnFailure = word == "pause"
        case "idempotency_key": try keys.readKey(pointer, &reader)
        case "idempotency_window": try keys.readWindow(pointer, &reader)
        case "callback_url": callbackURL = try reader.webAddress(pointer)
        case "tasks", "chain":
            if key == "chain" { hasChain = true } else { hasList = true }
            guard try reader.next(is: .array, pointer, "an array of tasks") else { break }
            parser = reader.parser
            return try readTasks(pointer, isChain: key == "chain", &parser)
        case "gather":
            guard try reader.next(is: .object, pointer) else { break }
            parser = reader.parser
            gathered = try readTask(pointer, defaultRef: "gather", &parser)
            return
        case "on_success", "on_failure", "always":
            guard try reader.next(is: .object, pointer) else { break }
            parser = reader.parser
            let occasion = WorkflowPlan.Occasion.allCases.first { $0.name == key }
            if let followUp = try readFollowUp(pointer, &parser), let occasion {
                plan.callbacks.append(WorkflowPlan.Callback(occasion, followUp))
            }
            return
        default:
            try reader.parser.skipValue()
            if isExtension, Self.members.contains(key) {
                reader.report(
                    pointer, "is not allowed when adding to a workflow; use only \"tasks\", \"last\" and \"added_by\"")
            } else {
                reader.reportUnknown(key, pointer, among: Self.members)
            }
        }
        parser = reader.parser
        for error in reader.errors { report(error.pointer, error.detail) }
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
                    report(
                        pointer,
                        "must have at most \(Limits.workflowTasks) tasks; for more, put them in a \"group\" and submit the workflow in parts"
                    )
                }
                continue
            }
            let entry = "\(pointer)/\(position)"
            guard try parser.peek() == .object else {
                try parser.skipValue()
                report(entry, "must be an object with \"task_type\"")
                continue
            }
            var task = try readTask(entry, defaultRef: isChain ? "\(position + 1)" : nil, &parser)
            if isChain, !task.needs.isEmpty || !task.signals.isEmpty {
                report(entry + "/depends_on", "is not allowed in a chain, where each step waits for the previous one")
            }
            if isChain, let before = tasks.last { task.needs = [before.ref] }
            tasks.append(task)
        }
    }

    // MARK: One task

    /// - Parameter defaultRef: nil: it has to have a ref of its own.
    private mutating func readTask(
        _ pointer: String, defaultRef: String?, _ parser: inout JSONPullParser
    ) throws(JSONError) -> Raw {
        var raw = Raw(ref: "", pointer: pointer)
        let rest = try separate(pointer, &parser, into: &raw)
        if raw.ref.isEmpty {
            if let defaultRef { raw.ref = defaultRef } else { report(pointer + "/ref", "is required") }
        }
        raw.spec = try spec(of: rest, pointer)
        return raw
    }

    /// Takes out what belongs to workflows alone.
    /// - Returns: the rest, as a task.
    private mutating func separate(
        _ pointer: String, _ parser: inout JSONPullParser, into raw: inout Raw
    ) throws(JSONError) -> [UInt8] {
        var rest: [UInt8] = [UInt8(ascii: "{")]
        try parser.beginObject()
        var isFirst = true
        var met: Set<String> = []
        while let key = try parser.nextKey(isFirst: &isFirst) {
            let member = pointer + ApusHTTPAPI.pointer(to: key)
            guard Self.own.contains(key) else {
                let range = try parser.skipValue()
                if rest.count > 1 { rest.append(UInt8(ascii: ",")) }
                rest += JSONWriter.bytes(of: key) + [UInt8(ascii: ":")] + parser.bytes[range]
                continue
            }
            guard met.insert(key).inserted else {
                try parser.skipValue()
                report(member, "must not appear more than once")
                continue
            }
            var reader = FieldReader(parser, limit: APILimits.reportedErrors)
            switch key {
            case "ref":
                if let ref = try reader.string(member) {
                    if (1...Limits.nameBytes).contains(ref.utf8.count) {
                        raw.ref = ref
                    } else {
                        reader.report(member, "must be 1 to \(Limits.nameBytes) bytes long")
                    }
                }
            case "depends_on": raw.needs = try names(member, &reader, signals: &raw.signals)
            case "group": raw.group = try reader.text(member, upTo: Limits.nameBytes)
            case "after_group": raw.afterGroup = try reader.text(member, upTo: Limits.nameBytes)
            case "wait_at_most": raw.patience = try reader.seconds(member, upTo: Limits.horizonSeconds)
            case "on_dependency_failure": raw.policy = try reader.choice(member, \.name)
            case "gather", "policy": raw.gather = try gather(member, &reader)
            default:
                guard try reader.next(is: .object, member) else { break }
                parser = reader.parser
                raw.compensation = try readFollowUp(member, &parser)
                reader.parser = parser
            }
            parser = reader.parser
            for error in reader.errors { report(error.pointer, error.detail) }
        }
        return rest + [UInt8(ascii: "}")]
    }

    /// - Returns: an empty name in the place of each signal.
    private func names(
        _ pointer: String, _ reader: inout FieldReader, signals: inout [String]
    ) throws(JSONError) -> [String] {
        guard try reader.next(is: .array, pointer, "an array of refs") else { return [] }
        try reader.parser.beginArray()
        var names: [String] = []
        var isFirst = true
        while try reader.parser.nextElement(isFirst: &isFirst) {
            guard names.count < Limits.dependencies else {
                try reader.parser.skipValue()
                if names.count == Limits.dependencies {
                    reader.report(pointer, "must list at most \(Limits.dependencies) tasks")
                    names.append("")
                }
                continue
            }
            let entry = "\(pointer)/\(names.count)"
            if try reader.parser.peek() == .object {
                let signal = try reader.signalParent(entry)
                if let signal, signals.contains(signal) { reader.report(entry, "must not appear more than once") }
                if let signal { signals.append(signal) }
                names.append("")
                continue
            }
            let name = try reader.string(entry, "a step ref") ?? ""
            if names.contains(name) { reader.report(entry, "must not appear more than once") }
            names.append(name)
        }
        return names
    }

    private func gather(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) -> Gather? {
        if try reader.parser.peek() == .number {
            return try reader.whole(pointer, in: 1...Limits.dependencies).map { .some($0) }
        }
        switch try reader.word(pointer, of: ["all", "any"]) {
        case "all": return .all
        case "any": return .some(1)
        default: return nil
        }
    }

    private mutating func spec(of json: [UInt8], _ pointer: String) throws(JSONError) -> TaskSpec? {
        var parser = JSONPullParser(json)
        switch try SubmissionParser.parse(&parser, now: now, settings: settings) {
        case .spec(let spec):
            guard spec.homeShard == nil else {
                report(
                    pointer,
                    "must not set " + (spec.unique == nil ? "" : "\"unique\", ")
                        + "\"idempotency_key\" or \"ordering_key\"; set the idempotency key on the workflow, "
                        + "and order steps with \"depends_on\"")
                return nil
            }
            return spec
        case .invalid(let items):
            for item in items { report(pointer + item.pointer, item.detail) }
            return nil
        }
    }

    /// A task that is enqueued later: none of its times can be told now.
    private mutating func readFollowUp(_ pointer: String, _ parser: inout JSONPullParser) throws(JSONError) -> FollowUp?
    {
        let range = try parser.skipValue()
        guard let spec = try spec(of: Array(parser.bytes[range]), pointer) else { return nil }
        let plain = TaskSpec(
            type: spec.type, payload: spec.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout)
        guard !spec.isWait else {
            report(
                pointer + "/task_type",
                "cannot be \(TaskSpec.waitType) in a compensation or an on_success, on_failure or always task")
            return nil
        }
        guard spec == plain else {
            report(
                pointer,
                "can only set task_type, payload, queue, priority, max_retries, retry and timeout")
            return nil
        }
        return FollowUp(
            type: spec.type, payload: spec.payload, queue: spec.queue, priority: spec.priority, retry: spec.retry,
            timeout: spec.timeout)
    }
}
