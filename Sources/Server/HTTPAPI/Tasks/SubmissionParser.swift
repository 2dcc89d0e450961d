import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reads one submitted task: JSON in, a valid `TaskSpec` or all that is wrong with it out.
///
/// Stricter than most: unknown fields, a field given twice (also under two of its names), and fields of a later version
/// are errors, since each of them would be a task that is not the one its client meant.
struct SubmissionParser {
    enum Outcome: Hashable {
        case spec(TaskSpec)
        case invalid([ProblemDocument.Item])
    }

    var reader: FieldReader
    let now: Timestamp
    private let settings: ClusterSettings?
    var spec = TaskSpec(type: "")
    var runAt: Timestamp?
    var expiresAt: Timestamp?
    var keys: KeyFields
    var unique: UniqueFields?
    private var isScheduled = false
    /// Fields that were met, and under which name.
    private var met: [(field: TaskField, name: String)] = []
    /// Fields that the task has from the declaration of its type.
    var declared: Set<TaskField> = []  // Bound: the fields.
    /// Where their values stand.
    private var values: [(field: TaskField, range: Range<Int>)] = []

    init(
        _ parser: JSONPullParser, now: Timestamp, key: String?, settings: ClusterSettings?, errorLimit: Int
    ) {
        reader = FieldReader(parser, limit: errorLimit)
        self.now = now
        self.settings = settings
        keys = KeyFields(header: key)
    }

    /// Reads the next value of `parser` as a task. Throws only if it is not JSON.
    ///
    /// - Parameters:
    ///   - key: the header `Idempotency-Key`.
    ///   - settings: what the task's queue says where the task does not.
    static func parse(
        _ parser: inout JSONPullParser, now: Timestamp, key: String? = nil, settings: ClusterSettings? = nil,
        errorLimit: Int = APILimits.reportedErrors
    ) throws(JSONError) -> Outcome {
        var submission = SubmissionParser(parser, now: now, key: key, settings: settings, errorLimit: errorLimit)
        let outcome = try submission.parse()
        parser = submission.reader.parser
        return outcome
    }

    /// Reads the task of a schedule: it has no keys, time or dependencies of its own.
    ///
    /// - Returns: also what its queue says when it fires.
    static func parse(
        scheduled parser: inout JSONPullParser, now: Timestamp, settings: ClusterSettings?
    ) throws(JSONError) -> (outcome: Outcome, inherited: ScheduleSettings.Inherited) {
        var submission = SubmissionParser(
            parser, now: now, key: nil, settings: settings, errorLimit: APILimits.reportedErrors)
        submission.isScheduled = true
        let outcome = try submission.parse()
        parser = submission.reader.parser
        var inherited: ScheduleSettings.Inherited = []
        if !submission.isSettled(.retry) { inherited.insert(.retry) }
        if !submission.isSettled(.maxRetries) { inherited.insert(.maxRetries) }
        if !submission.isSettled(.timeout) { inherited.insert(.timeout) }
        return (outcome, inherited)
    }

    private func isSettled(_ field: TaskField) -> Bool { isNamed(field) || declared.contains(field) }

    /// Given, and not as null.
    func isNamed(_ field: TaskField) -> Bool {
        values.contains { value in
            value.field == field && reader.parser.bytes[value.range].last != UInt8(ascii: "l")
        }
    }

    private mutating func parse() throws(JSONError) -> Outcome {
        let kind = try reader.parser.peek()
        guard kind == .object else {
            try reader.parser.skipValue()
            reader.report("", "must be an object with \"task_type\", got \(kind.name)")
            return .invalid(reader.errors)
        }
        try reader.parser.beginObject()
        var isFirst = true
        while let key = try reader.parser.nextKey(isFirst: &isFirst) { try readField(key) }
        takeDefaults()
        checkTogether()
        if let unique { settle(unique) }
        if spec.type.hasPrefix(TaskSpec.reservedTypes) { checkOwnType() }
        settleKey()
        return reader.errors.isEmpty ? .spec(spec) : .invalid(reader.errors)
    }

    private mutating func readField(_ key: String) throws(JSONError) {
        let pointer = pointer(to: key)
        guard let field = TaskField(key) else {
            try reader.parser.skipValue()
            return reader.reportUnknown(key, pointer, among: TaskField.allCases.flatMap(\.names))
        }
        if let earlier = met.first(where: { $0.field == field }) {
            try reader.parser.skipValue()
            return reader.report(
                pointer,
                earlier.name == key
                    ? "must not appear more than once" : "is an alias of \"\(earlier.name)\"; set only one of them")
        }
        met.append((field, key))
        if isScheduled, !field.isAllowed(in: .schedule) {
            let kind = try reader.parser.peek()
            try reader.parser.skipValue()
            if kind != .null {
                reader.report(
                    pointer, "is not allowed in a schedule's task")
            }
            return
        }
        let start = reader.parser.position
        try readValue(of: field, pointer)
        values.append((field, start..<reader.parser.position))
    }

    private mutating func settleKey() {
        if let problem = keys.problem { return reader.report(problem.pointer, problem.detail) }
        spec.idempotency = keys.idempotency(of: Fingerprint.of(values, in: reader.parser.bytes))
    }

    mutating func readTaskType(_ pointer: String) throws(JSONError) {
        guard let type = try reader.string(pointer) else { return }
        // C0 and C1 controls, and the characters that reorder text.
        let hasControls = type.unicodeScalars.contains { scalar in
            switch scalar.value {
            case ..<0x20, 0x7F...0x9F, 0x202A...0x202E, 0x2066...0x2069: true
            default: false
            }
        }
        guard (1...Limits.nameBytes).contains(type.utf8.count), !hasControls else {
            return reader.report(
                pointer, "must be 1 to \(Limits.nameBytes) bytes long, without control characters, got \(quoted(type))")
        }
        guard
            !type.hasPrefix(TaskSpec.reservedTypes) || TaskSpec.submittableTypes.contains(type)
                || type == TaskSpec.backupType
        else {
            return reader.report(
                pointer,
                "must not start with the reserved prefix \"\(TaskSpec.reservedTypes)\", got \(quoted(type))")
        }
        spec.type = type
    }

    mutating func readMetadata(_ pointer: String) throws(JSONError) {
        guard try reader.next(is: .object, pointer) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var count = 0
        while let key = try reader.parser.nextKey(isFirst: &isFirst) {
            let entry = pointer + ApusHTTPAPI.pointer(to: key)
            count += 1
            // Past the bound nothing is kept, so that a long object costs no more than its bytes.
            guard count <= Limits.metadataEntries else {
                try reader.parser.skipValue()
                if count == Limits.metadataEntries + 1 {
                    reader.report(pointer, "must have at most \(Limits.metadataEntries) entries")
                }
                continue
            }
            if try reader.parser.peek() == .null {
                try reader.parser.skipValue()
                reader.report(entry, "must be a string, got null")
                continue
            }
            guard let value = try reader.string(entry) else { continue }
            if !(1...Limits.metadataKeyBytes).contains(key.utf8.count) {
                reader.report(entry, "must have a key of 1 to \(Limits.metadataKeyBytes) bytes, got \(key.utf8.count)")
            } else if value.utf8.count > Limits.metadataValueBytes {
                reader.report(entry, "must be at most \(Limits.metadataValueBytes) bytes, got \(value.utf8.count)")
            } else if spec.metadata.contains(where: { $0.key == key }) {
                reader.report(entry, "must not appear more than once")
            } else {
                spec.metadata.append(TaskSpec.Label(key: key, value: value))
            }
        }
        spec.metadata.sort { $0.key < $1.key }
    }

    static func mustBeLater(than now: Timestamp) -> String {
        "must be in the future; the current time is \(now.rfc3339)"
    }

    // MARK: Fields that depend on each other

    func wasGiven(_ field: TaskField) -> Bool { met.contains { $0.field == field } }

    private mutating func takeDefaults() {
        guard let settings else { return }
        if let defaults = settings.defaults(ofType: spec.type) { readDefaults(defaults) }
        // The queue of a schedule's task says it when the task is submitted.
        guard !isScheduled, !settings.queues.isEmpty else { return }
        func isOpen(_ field: TaskField) -> Bool { !wasGiven(field) && !declared.contains(field) }
        let queue = settings.queue(spec.queue)
        if let retry = queue.retry, isOpen(.retry) {
            let retries = spec.retry.maxRetries
            spec.retry = retry
            spec.retry.maxRetries = retries
        }
        if let retries = queue.maxRetries, isOpen(.maxRetries) { spec.retry.maxRetries = retries }
        if let timeout = queue.timeout, isOpen(.timeout) { spec.timeout = timeout }
    }

    /// What the cluster's own types need, and cannot have.
    private mutating func checkOwnType() {
        if spec.isWait {
            if isScheduled { reader.report("/task_type", "cannot be \(TaskSpec.waitType) in a schedule") }
            for field in [TaskField.delay, .runAt, .orderingKey, .unique] where isNamed(field) {
                reader.report("/\(field.rawValue)", "is not allowed for a task of type \(TaskSpec.waitType)")
            }
            if isNamed(.expiresAt), !spec.dependencies.isEmpty {
                reader.report(
                    "/expires_at",
                    "is not allowed for an \(TaskSpec.waitType) task with dependencies; use expires_in, which counts from when they finish"
                )
            }
        } else if spec.type == TaskSpec.nestedType {
            if spec.delivery == .atMostOnce {
                reader.report(
                    "/delivery",
                    "cannot be at_most_once for a nested workflow, whose task runs once to start it and again to collect the results"
                )
            }
            for error in WorkflowParser.errors(inNested: spec.payload, now: now, settings: settings) {
                reader.report("/payload" + error.pointer, error.detail)
            }
        }
    }

    private mutating func checkTogether() {
        let typePointers = TaskField.taskType.names.map { "/" + $0 }
        if spec.type.isEmpty, !reader.errors.contains(where: { typePointers.contains($0.pointer) }) {
            reader.report("/task_type", "is required")
        }
        checkDependencies(policyGiven: wasGiven(.onDependencyFailure))
        if wasGiven(.delay), runAt != nil { reader.report("/run_at", "cannot be combined with \"delay\"") }
        if wasGiven(.expiresIn), expiresAt != nil {
            reader.report("/expires_at", "cannot be combined with \"expires_in\"")
        }
        let horizon = now.milliseconds + Int64(Limits.horizonSeconds) * 1000
        if let runAt {
            if runAt.milliseconds > horizon {
                reader.report("/run_at", "must be at most \(Limits.horizonSeconds) seconds in the future")
            } else {
                spec.delay = UInt64(max(0, runAt.milliseconds - now.milliseconds))
            }
        }
        if let expiresAt {
            if expiresAt <= now, keys.isGiven, !isScheduled {
                // It may be a request of before that is sent again: the home of its key knows.
                spec.expiry = 0
                return
            } else if expiresAt <= now {
                reader.report("/expires_at", Self.mustBeLater(than: now))
            } else if expiresAt.milliseconds > horizon {
                reader.report("/expires_at", "must be at most \(Limits.horizonSeconds) seconds in the future")
            } else {
                spec.expiry = UInt64(expiresAt.milliseconds - now.milliseconds)
            }
        }
        if let expiry = spec.expiry, expiry <= spec.delay {
            reader.report(expiresAt == nil ? "/expires_in" : "/expires_at", "must be later than the task's start time")
        }
    }
}
