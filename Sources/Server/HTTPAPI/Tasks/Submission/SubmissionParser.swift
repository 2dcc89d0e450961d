import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses one task submission into a valid `TaskSpec`, or reports all its validation errors.
///
/// The parser is deliberately strict. Unknown fields, fields of a newer version and duplicate fields (also through an
/// alias) are errors, because ignoring them would create a task that the client did not intend.
struct SubmissionParser {
    enum Outcome: Hashable {
        case spec(TaskSpec)
        case invalid([ProblemDocument.Item])
    }

    private struct SeenField {
        let field: TaskField
        /// The name or alias that the client used.
        let name: String
        /// The value's byte range in the request body. Nil if the value is null or was not read.
        var value: Range<Int>?
    }

    private static let emptySpec = TaskSpec(type: "")

    var reader: FieldReader
    let now: Timestamp
    private let settings: ClusterSettings?
    var spec = Self.emptySpec
    var runAt: Timestamp?
    var expiresAt: Timestamp?
    var idempotencyFields: IdempotencyFields
    var unique: UniqueFields?
    private(set) var keyContext = KeyContext()
    private var isScheduled: Bool { keyContext.source == .schedule }
    private var seenFields: [SeenField] = []
    /// The fields whose values came from the task type's declared defaults.
    var defaultedFields: Set<TaskField> = []  // Bound: at most one entry per task field.

    init(
        _ parser: JSONPullParser, now: Timestamp, idempotencyKey: String?, settings: ClusterSettings?, errorLimit: Int
    ) {
        reader = FieldReader(parser, limit: errorLimit)
        self.now = now
        self.settings = settings
        idempotencyFields = IdempotencyFields(header: idempotencyKey)
        seenFields.reserveCapacity(8)
    }

    /// Parses the next value of `parser` as a task. Throws only if the input is not valid JSON.
    ///
    /// - Parameters:
    ///   - idempotencyKey: The value of the `Idempotency-Key` header, or nil if the header is absent.
    ///   - settings: The cluster settings, which supply the type and queue defaults. If nil, no such defaults apply.
    static func parse(
        _ parser: inout JSONPullParser, now: Timestamp, idempotencyKey: String? = nil, settings: ClusterSettings? = nil,
        errorLimit: Int = APILimits.reportedErrors, keyContext: KeyContext = KeyContext()
    ) throws(JSONError) -> Outcome {
        var submission = SubmissionParser(
            parser, now: now, idempotencyKey: idempotencyKey, settings: settings, errorLimit: errorLimit)
        submission.keyContext = keyContext
        let outcome = try submission.parseTaskObject()
        parser = submission.reader.parser
        return outcome
    }

    /// Parses the task that a schedule submits. Such a task cannot have a start time, dependencies or an idempotency key.
    ///
    /// - Returns: The parse outcome, and the fields whose values are taken from the queue's settings each time the
    ///   schedule runs.
    static func parseScheduleTask(
        from parser: inout JSONPullParser, now: Timestamp, settings: ClusterSettings?
    ) throws(JSONError) -> (outcome: Outcome, inherited: ScheduleSettings.Inherited) {
        var submission = SubmissionParser(
            parser, now: now, idempotencyKey: nil, settings: settings, errorLimit: APILimits.reportedErrors)
        submission.keyContext.source = .schedule
        let outcome = try submission.parseTaskObject()
        parser = submission.reader.parser
        var inherited: ScheduleSettings.Inherited = []
        if !submission.isSetOrDefaulted(.retry) { inherited.insert(.retry) }
        if !submission.isSetOrDefaulted(.maxRetries) { inherited.insert(.maxRetries) }
        if !submission.isSetOrDefaulted(.timeout) { inherited.insert(.timeout) }
        return (outcome, inherited)
    }

    private func isSetOrDefaulted(_ field: TaskField) -> Bool {
        hasNonNullValue(field) || defaultedFields.contains(field)
    }

    /// Returns whether the submission sets the field to a value other than null.
    func hasNonNullValue(_ field: TaskField) -> Bool { value(of: field) != nil }

    private func value(of field: TaskField) -> Range<Int>? { seenFields.last { $0.field == field }?.value }

    private mutating func parseTaskObject() throws(JSONError) -> Outcome {
        let kind = try reader.parser.peekValueKind()
        guard kind == .object else {
            try reader.parser.skipValue()
            reader.reportError(at: "", "must be an object with \"task_type\", got \(kind.name)")
            return .invalid(reader.errors)
        }
        try reader.parser.beginObject()
        var isFirst = true
        while let key = try reader.parser.readNextKey(isFirst: &isFirst) { try readField(named: key) }
        applyDefaults()
        validateFieldCombinations()
        if unique != nil || spec.orderingKey != nil || spec.fairnessKey != nil { applyKeys() }
        if spec.type.hasPrefix(TaskSpec.reservedTypePrefix) { validateReservedType() }
        applyIdempotencyFields()
        return reader.errors.isEmpty ? .spec(spec) : .invalid(reader.errors)
    }

    /// The field and the JSON pointer for each name and alias.
    private static let fieldsAndPointers = Dictionary(
        uniqueKeysWithValues: TaskField.allCases.flatMap { field in
            field.names.map { ($0, (field, jsonPointerSegment(for: $0))) }
        })

    private mutating func readField(named key: String) throws(JSONError) {
        guard let (field, jsonPointer) = Self.fieldsAndPointers[key] else {
            try reader.parser.skipValue()
            return reader.reportUnknownField(
                key, at: jsonPointerSegment(for: key), knownNames: TaskField.allCases.flatMap(\.names))
        }
        if let earlier = seenFields.last(where: { $0.field == field }) {
            let (isRepeat, isNull) = (
                seenFields.contains { $0.name == key }, try reader.parser.peekValueKind() == .null
            )
            if isRepeat || isNull || hasNonNullValue(field) {
                try reader.parser.skipValue()
                guard isRepeat || !isNull else { return }
                return reader.reportError(
                    at: jsonPointer,
                    isRepeat
                        ? "must not appear more than once" : "is an alias of \"\(earlier.name)\"; set only one of them")
            }
            // The field's other name was null, which counts as omitted.
        }
        seenFields.append(SeenField(field: field, name: key))
        if isScheduled, !field.isAllowed(in: .schedule) {
            let kind = try reader.parser.peekValueKind()
            try reader.parser.skipValue()
            if kind != .null {
                reader.reportError(
                    at: jsonPointer, "is not allowed in a schedule's task")
            }
            return
        }
        let start = reader.parser.position
        try readValue(of: field, at: jsonPointer)
        guard reader.parser.bytes[reader.parser.position - 1] != UInt8(ascii: "l") else { return }
        seenFields[seenFields.count - 1].value = start..<reader.parser.position
    }

    /// Validates and applies `ordering_key`, `fairness_key` and `unique`.
    private mutating func applyKeys() {
        keyContext.hasDependencies = !spec.dependencies.isEmpty
        if let conflict = keyContext.conflict(
            taskType: spec.type, hasOrderingKey: spec.orderingKey != nil, unique: unique?.value)
        {
            return reader.reportError(at: conflict.pointer, conflict.detail)
        }
        let submittedPayload = spec.payload
        if let unique { applyUniqueFields(unique) }
        renderKeys(payload: submittedPayload)
        // Only a plain submission can be stored at its key's home. It would be merged on arrival there, which is too
        // early if it has dependencies.
        let isPlain = keyContext.source == .submission && !keyContext.isInSubscription
        if !isPlain || unique != nil && keyContext.hasDependencies { spec.convertKeyToClaim() }
    }

    private mutating func applyIdempotencyFields() {
        if let problem = idempotencyFields.problem { return reader.reportError(at: problem.pointer, problem.detail) }
        spec.idempotency = idempotencyFields.idempotencySettings(
            bodyDigest: Fingerprint.digest(ofFieldsIn: reader.parser.bytes, rangeOfValue: value))
        if runAt != nil, spec.delay == 0, spec.idempotency != nil, spec.fairnessKey != nil {
            spec.hasPastStartTime = true
        }
    }

    mutating func readTaskType(at jsonPointer: String) throws(JSONError) {
        guard let type = try reader.readString(at: jsonPointer) else { return }
        // C0 and C1 control characters and bidirectional formatting characters are rejected.
        let hasControls = type.unicodeScalars.contains { scalar in
            switch scalar.value {
            case ..<0x20, 0x7F...0x9F, 0x202A...0x202E, 0x2066...0x2069: true
            default: false
            }
        }
        guard (1...Limits.nameBytes).contains(type.utf8.count), !hasControls else {
            return reader.reportError(
                at: jsonPointer,
                "must be 1 to \(Limits.nameBytes) bytes long, without control characters, got \(quoted(type))")
        }
        guard
            !type.hasPrefix(TaskSpec.reservedTypePrefix) || TaskSpec.submittableTypes.contains(type)
                || type == TaskSpec.backupType
        else {
            return reader.reportError(
                at: jsonPointer,
                "must not start with the reserved prefix \"\(TaskSpec.reservedTypePrefix)\", got \(quoted(type))")
        }
        spec.type = type
    }

    mutating func readMetadata(at jsonPointer: String) throws(JSONError) {
        guard try reader.validateNextValueKind(.object, at: jsonPointer) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var count = 0
        while let key = try reader.parser.readNextKey(isFirst: &isFirst) {
            let entry = jsonPointer + ApusHTTPAPI.jsonPointerSegment(for: key)
            count += 1
            // Entries beyond the limit are skipped, so that an oversized object allocates no extra memory.
            guard count <= Limits.metadataEntries else {
                try reader.parser.skipValue()
                if count == Limits.metadataEntries + 1 {
                    reader.reportError(at: jsonPointer, "must have at most \(Limits.metadataEntries) entries")
                }
                continue
            }
            if try reader.parser.peekValueKind() == .null {
                try reader.parser.skipValue()
                reader.reportError(at: entry, "must be a string, got null")
                continue
            }
            guard let value = try reader.readString(at: entry) else { continue }
            if !(1...Limits.metadataKeyBytes).contains(key.utf8.count) {
                reader.reportError(
                    at: entry, "must have a key of 1 to \(Limits.metadataKeyBytes) bytes, got \(key.utf8.count)")
            } else if value.utf8.count > Limits.metadataValueBytes {
                reader.reportError(
                    at: entry, "must be at most \(Limits.metadataValueBytes) bytes, got \(value.utf8.count)")
            } else if spec.metadata.contains(where: { $0.key == key }) {
                reader.reportError(at: entry, "must not appear more than once")
            } else {
                spec.metadata.append(TaskSpec.Label(key: key, value: value))
            }
        }
        spec.metadata.sort { $0.key < $1.key }
    }

    static func timeMustBeInFutureMessage(now: Timestamp) -> String {
        "must be in the future; the current time is \(now.rfc3339)"
    }

    // MARK: Fields that depend on each other

    private mutating func applyDefaults() {
        guard let settings else { return }
        if let defaults = settings.defaultOptionsJSON(ofTaskType: spec.type) { applyTypeDefaults(defaults) }
        // A schedule's task gets its queue's defaults later, each time the schedule fires.
        guard !isScheduled, !settings.queues.isEmpty else { return }
        let queue = settings.queueSettings(named: spec.queue)
        if let retry = queue.retry, !isSetOrDefaulted(.retry) {
            let retries = spec.retry.maxRetries
            spec.retry = retry
            spec.retry.maxRetries = retries
        }
        if let retries = queue.maxRetries, !isSetOrDefaulted(.maxRetries) { spec.retry.maxRetries = retries }
        if let timeout = queue.timeout, !isSetOrDefaulted(.timeout) { spec.timeout = timeout }
    }

    /// Validates the extra restrictions on the reserved task types `apus.wait` and `apus.workflow`.
    private mutating func validateReservedType() {
        if spec.kind.isCompletedExternally {
            if isScheduled { reader.reportError(at: "/task_type", "cannot be \(TaskSpec.waitType) in a schedule") }
            for field in [TaskField.delay, .runAt] where hasNonNullValue(field) {
                reader.reportError(at: "/\(field.rawValue)", "is not allowed for a task of type \(TaskSpec.waitType)")
            }
            if hasNonNullValue(.expiresAt), !spec.dependencies.isEmpty {
                reader.reportError(
                    at: "/expires_at",
                    "is not allowed for an \(TaskSpec.waitType) task with dependencies; use expires_in, which counts from when they finish"
                )
            }
        } else if spec.type == TaskSpec.nestedType {
            if spec.delivery == .atMostOnce {
                reader.reportError(
                    at: "/delivery",
                    "cannot be at_most_once for a nested workflow, whose task runs once to start it and again to collect the results"
                )
            }
            let errors = WorkflowParser.validationErrors(
                inNestedWorkflow: spec.payload, now: now, settings: settings,
                keyContext: keyContext.nested(
                    hasOrderingKey: hasNonNullValue(.orderingKey), hasUniqueKey: unique != nil))
            if idempotencyFields.hasKey, !errors.isEmpty,
                errors.allSatisfy({ $0.detail == Self.timeMustBeInFutureMessage(now: now) })
            {
                // This may be a repeat, as with the task's own `expires_at` in `validateFieldCombinations`.
                spec.expiry = 0
                return
            }
            for error in errors { reader.reportError(at: "/payload" + error.pointer, error.detail) }
        }
    }

    private mutating func validateFieldCombinations() {
        if spec.type.isEmpty, case let typePointers = TaskField.taskType.names.map({ "/" + $0 }),
            !reader.errors.contains(where: { typePointers.contains($0.pointer) })
        {
            reader.reportError(at: "/task_type", "is required")
        }
        validateDependencies(hasFailurePolicy: hasNonNullValue(.onDependencyFailure))
        if hasNonNullValue(.delay), runAt != nil {
            reader.reportError(at: "/run_at", "cannot be combined with \"delay\"")
        }
        if hasNonNullValue(.expiresIn), expiresAt != nil {
            reader.reportError(at: "/expires_at", "cannot be combined with \"expires_in\"")
        }
        let horizon = now.milliseconds + Int64(Limits.horizonSeconds) * 1000
        if let runAt {
            if runAt.milliseconds > horizon {
                reader.reportError(at: "/run_at", "must be at most \(Limits.horizonSeconds) seconds in the future")
            } else {
                spec.delay = UInt64(max(0, runAt.milliseconds - now.milliseconds))
            }
        }
        if let expiresAt {
            if expiresAt <= now, idempotencyFields.hasKey, !isScheduled {
                // `expires_at` is in the past, but do not report an error. The request has an idempotency key, so it
                // may be a retry of a request that was accepted in time. The node that stores the key decides whether
                // to accept the request.
                spec.expiry = 0
                return
            } else if expiresAt <= now {
                reader.reportError(at: "/expires_at", Self.timeMustBeInFutureMessage(now: now))
            } else if expiresAt.milliseconds > horizon {
                reader.reportError(at: "/expires_at", "must be at most \(Limits.horizonSeconds) seconds in the future")
            } else {
                spec.expiry = UInt64(expiresAt.milliseconds - now.milliseconds)
            }
        }
        if let expiry = spec.expiry, expiry <= spec.delay {
            reader.reportError(
                at: expiresAt == nil ? "/expires_in" : "/expires_at", "must be later than the task's start time")
        }
    }
}
