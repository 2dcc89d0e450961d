import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Parses the request bodies that workers send: lease requests, progress reports and attempt outcomes.
struct LeaseParser {
    typealias Outcome = (lease: WorkerLease, outcome: LeaseOutcome)

    private static let requestNames = [
        "worker", "task_types", "queues", "max", "wait", "lease_seconds", "holding", "outcomes",
    ]
    private static let outcomeNames = ["lease", "result", "error", "release", "wait", "started"]
    private static let waitNames = ["seconds", "signals", "tasks", "any", "checkpoint"]
    private static let errorNames = ["type", "message", "retryable", "retry_after", "logs"]

    private static let progressNames = ["progress", "note", "checkpoint"]

    private static let typeLists = NameSetCache()
    private static let queueLists = NameSetCache()

    private var reader: FieldReader

    private init(_ body: [UInt8]) {
        reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
    }

    private static func parseBody<Value>(
        _ body: [UInt8], describedAs bodyName: String, using read: (inout LeaseParser) throws(JSONError) -> Value
    ) throws(Problem) -> Value {
        var parser = LeaseParser(body)
        let value: Value
        do {
            value = try read(&parser)
            try parser.reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard parser.reader.errors.isEmpty else {
            throw Problem.invalid(parser.reader.errors, in: bodyName, effect: "nothing was changed")
        }
        return value
    }

    // MARK: Lease requests

    /// Parses the body of `POST /api/leases`.
    static func parseLeaseRequest(_ body: [UInt8]) throws(Problem) -> (request: LeaseRequest, outcomes: [Outcome]) {
        let (request, outcomes) = try parseBody(body, describedAs: "request") { (parser) throws(JSONError) in
            try parser.readLeaseRequest()
        }
        // A missing worker name has already been reported as an error, so this guard only unwraps the request.
        guard let request else { throw Problem.invalid(at: "/worker", "is required") }
        return (request, outcomes)
    }

    private mutating func readLeaseRequest() throws(JSONError) -> (LeaseRequest?, [Outcome]) {
        let list = Self.requestNames.joined(separator: ", ")
        guard try reader.validateRootIsObject(describedAs: "an object with \(list)") else { return (nil, []) }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.requestNames)
        var worker: NodeName?
        var outcomes: [Outcome] = []
        var request = LeaseRequest(worker: Self.placeholderWorker, taskTypes: [])
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "worker":
                guard
                    let name = try reader.readString(at: fieldPointer, describedAs: "a worker name", allowsNull: false)
                else { break }
                worker = NodeName(name)
                if worker == nil { reader.reportError(at: fieldPointer, "\(nameRule), got \(quoted(name))") }
            case "task_types":
                request.taskTypes = try readNames(cachedIn: Self.typeLists) { (parser) throws(JSONError) in
                    try parser.readTaskTypes(at: fieldPointer)
                }
            case "queues":
                request.queues = try readNames(cachedIn: Self.queueLists) { (parser) throws(JSONError) in
                    try parser.readQueues(at: fieldPointer)
                }
            case "max":
                request.limit =
                    try reader.readInteger(at: fieldPointer, in: 0...Limits.leasesPerWorker) ?? request.limit
            case "wait":
                request.wait =
                    try reader.readSecondsAsMilliseconds(at: fieldPointer, maxSeconds: Limits.waitSeconds).map {
                        .milliseconds(Int64($0))
                    }
                    ?? .zero
            case "lease_seconds": request.leaseDuration = try parseLeaseDuration(fieldPointer) ?? request.leaseDuration
            case "holding":
                guard try reader.parser.peekValueKind() != .null else {
                    try reader.parser.skipValue()
                    break
                }
                request.heldLeases = try readStringArray(at: fieldPointer, maxCount: Limits.leasesPerWorker) {
                    reader, text, fieldPointer in
                    Self.parseLeaseID(text, at: fieldPointer, reportingErrorsTo: &reader)
                }
            default: outcomes = try self.readOutcomes(at: fieldPointer, allowsNull: true)
            }
        }
        for name in ["worker", "task_types"] where !members.seen.contains(name) {
            reader.reportError(at: "/\(name)", "is required")
        }
        guard let worker else {
            if members.seen.contains("worker"), reader.errors.isEmpty {
                reader.reportError(at: "/worker", "is required")
            }
            return (nil, outcomes)
        }
        request.worker = worker
        return (request, outcomes)
    }

    private static let placeholderWorker: NodeName = {
        guard let name = NodeName("nobody") else { preconditionFailure("the placeholder worker name must be valid") }
        return name
    }()

    /// Calls `read` for the next value, unless the same text has been valid before.
    private mutating func readNames(
        cachedIn cache: NameSetCache, _ read: (inout LeaseParser) throws(JSONError) -> [String]
    ) throws(JSONError) -> NameSet {
        // A cached text is a complete array, so finding its end needs no parsing. A name with a bracket only causes a miss.
        let rest = reader.parser.bytes[reader.parser.position...]
        let end = rest.withUnsafeBufferPointer { $0.firstIndex(of: UInt8(ascii: "]")) }
        if let end, let names = cache[rest.prefix(end + 1)] {
            reader.parser.skipValidatedValue(byteCount: end + 1)
            return names
        }
        let names = NameSet(listing: try read(&self))
        if reader.errors.isEmpty { cache.insert(names, encodedAs: rest[..<reader.parser.position]) }
        return names
    }

    private mutating func readQueues(at fieldPointer: String) throws(JSONError) -> [String] {
        try readStringArray(at: fieldPointer, maxCount: Limits.queuesPerWorker, allowsNull: true) {
            reader, text, fieldPointer in
            guard !NodeName.isValid(text) else { return text }
            reader.reportError(at: fieldPointer, "\(nameRule), got \(quoted(text))")
            return nil
        }
    }

    private mutating func readTaskTypes(at fieldPointer: String) throws(JSONError) -> [String] {
        try readStringArray(at: fieldPointer, maxCount: Limits.workerTypes) { reader, text, fieldPointer in
            guard (1...Limits.nameBytes).contains(text.utf8.count) else {
                reader.reportError(
                    at: fieldPointer, "must be 1 to \(Limits.nameBytes) bytes long, got \(text.utf8.count)")
                return nil
            }
            guard !text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) else {
                reader.reportError(at: fieldPointer, "must not contain control characters")
                return nil
            }
            guard !text.hasPrefix(TaskSpec.reservedTypePrefix) else {
                reader.reportError(
                    at: fieldPointer, "must not start with the reserved prefix \"\(TaskSpec.reservedTypePrefix)\"")
                return nil
            }
            return text
        }
    }

    /// Parses the body of `POST /api/leases/{lease}/extend`.
    static func parseLeaseDuration(_ body: [UInt8]) throws(Problem) -> Duration {
        try parseBody(body, describedAs: "request") { (parser) throws(JSONError) in
            guard try parser.reader.validateRootIsObject(describedAs: "an object with \"lease_seconds\"") else {
                return .zero
            }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: ["lease_seconds"])
            var leaseDuration: Duration?
            while let (_, fieldPointer) = try parser.reader.nextMember(&members) {
                leaseDuration = try parser.parseLeaseDuration(fieldPointer)
            }
            if leaseDuration == nil, parser.reader.errors.isEmpty {
                parser.reader.reportError(at: "/lease_seconds", "is required")
            }
            return leaseDuration ?? .zero
        }
    }

    private mutating func parseLeaseDuration(_ fieldPointer: String) throws(JSONError) -> Duration? {
        let range = Limits.leaseSecondsRange
        return try reader.readNumber(at: fieldPointer, in: Double(range.lowerBound)...Double(range.upperBound)).map {
            .milliseconds(Int64(($0 * 1000).rounded()))
        }
    }

    // MARK: Progress reports

    /// Parses the body of `POST /api/leases/{lease}/progress`.
    static func parseProgress(_ body: [UInt8], of attempt: AttemptID, at time: Timestamp) throws(Problem)
        -> AttemptUpdate
    {
        try parseBody(body, describedAs: "request") { (parser) throws(JSONError) in
            var update = AttemptUpdate(attempt: attempt)
            guard
                try parser.reader.validateRootIsObject(
                    describedAs: "an object with \(progressNames.joined(separator: ", "))")
            else {
                return update
            }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: progressNames)
            var (fraction, note): (Double?, String?)
            while let (key, fieldPointer) = try parser.reader.nextMember(&members) {
                switch key {
                case "progress": fraction = try parser.reader.readNumber(at: fieldPointer, in: 0...1)
                case "note": note = try parser.reader.readString(at: fieldPointer)
                default: update.checkpoint = try parser.readCheckpoint(at: fieldPointer)
                }
            }
            if note != nil, fraction == nil, parser.reader.errors.isEmpty {
                parser.reader.reportError(at: "/progress", "is required when \"note\" is set")
            }
            update.progress = fraction.map { TaskProgress($0, note, at: time) }
            return update
        }
    }

    /// Reads a checkpoint as raw JSON. Null yields an empty array, which clears the checkpoint.
    private mutating func readCheckpoint(at fieldPointer: String) throws(JSONError) -> [UInt8] {
        let isNull = try reader.parser.peekValueKind() == .null
        let range = try reader.parser.skipValue()
        if range.count > Limits.checkpointBytes {
            reader.reportError(at: fieldPointer, "must be at most \(Limits.checkpointBytes) bytes, got \(range.count)")
        }
        return isNull ? [] : Array(reader.parser.bytes[range])
    }

    // MARK: Outcomes

    /// Parses the body of `POST /api/leases/outcomes`.
    static func parseOutcomes(_ body: [UInt8]) throws(Problem) -> [Outcome] {
        try parseBody(body, describedAs: "outcomes") { (parser) throws(JSONError) in try parser.readOutcomes(at: "") }
    }

    private mutating func readOutcomes(at jsonPointer: String, allowsNull: Bool = false) throws(JSONError) -> [Outcome]
    {
        var outcomes: [Outcome] = []
        try forEachArrayElement(at: jsonPointer, maxCount: Limits.leasesPerWorker, allowsNull: allowsNull) {
            (parser, fieldPointer) throws(JSONError) in
            if let outcome = try parser.readOutcome(at: fieldPointer) { outcomes.append(outcome) }
        }
        return outcomes
    }

    private mutating func readOutcome(at jsonPointer: String) throws(JSONError) -> Outcome? {
        let expected = "an object with \"lease\" and one of \"result\", \"error\", \"wait\" or \"release\""
        guard try reader.validateNextValueKind(.object, at: jsonPointer, describedAs: expected, allowsNull: false)
        else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.outcomeNames, at: jsonPointer)
        var lease: WorkerLease?
        var outcome: LeaseOutcome?
        var isStarted: Bool?
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "lease":
                if let text = try reader.readString(at: fieldPointer, describedAs: "a lease ID", allowsNull: false) {
                    lease = Self.parseLeaseID(text, at: fieldPointer, reportingErrorsTo: &reader)
                }
            case "result": outcome = .completed(try parseResult(fieldPointer))
            case "error": outcome = try parseFailure(fieldPointer).map { .failed($0) }
            case "wait": outcome = try parseSuspension(fieldPointer).map { .suspended($0) }
            case "started": isStarted = try reader.readBool(at: fieldPointer)
            default:
                guard try reader.readBool(at: fieldPointer) == true else {
                    reader.reportError(at: fieldPointer, "must be true or omitted")
                    break
                }
                outcome = .released
            }
        }
        if !members.seen.contains("lease") { reader.reportError(at: jsonPointer + "/lease", "is required") }
        if let isStarted {
            if !members.seen.contains("release") {
                reader.reportError(at: jsonPointer + "/started", "is allowed only together with \"release\"")
            }
            outcome = isStarted ? .interrupted : .unstarted
        }
        let outcomeCount = members.seen.count { $0 != "lease" && $0 != "started" }
        if outcomeCount != 1 {
            reader.reportError(
                at: jsonPointer,
                "must have exactly one of \"result\", \"error\", \"wait\" or \"release\", got \(outcomeCount)")
        }
        guard let lease, let outcome else { return nil }
        return (lease, outcome)
    }

    /// Parses the body of `POST /api/leases/{lease}/complete`. An empty body means a null result.
    static func parseResult(_ body: [UInt8]) throws(Problem) -> [UInt8] {
        guard !body.isEmpty else { return Array("null".utf8) }
        return try parseBody(body, describedAs: "result") { (parser) throws(JSONError) in
            guard try parser.reader.validateRootIsObject(describedAs: "an object with \"result\"") else { return [] }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: ["result"])
            var result = Array("null".utf8)
            while let (_, fieldPointer) = try parser.reader.nextMember(&members) {
                result = try parser.parseResult(fieldPointer)
            }
            return result
        }
    }

    /// Reads a result as raw JSON.
    private mutating func parseResult(_ fieldPointer: String) throws(JSONError) -> [UInt8] {
        let range = try reader.parser.skipValue()
        if range.count > Limits.resultBytes {
            reader.reportError(at: fieldPointer, "must be at most \(Limits.resultBytes) bytes, got \(range.count)")
        }
        return Array(reader.parser.bytes[range])
    }

    /// Parses the body of `POST /api/leases/{lease}/fail`.
    static func parseFailure(_ body: [UInt8]) throws(Problem) -> TaskFailure {
        let failure = try parseBody(body, describedAs: "error") { (parser) throws(JSONError) in
            try parser.parseFailure("")
        }
        return failure ?? TaskFailure(type: "", message: "", isRetryable: true)
    }

    /// Removes the middle of an oversized error message. Both ends are kept, because most languages put the cause at
    /// the start of a stack trace, and Python puts it at the end.
    private static func truncatedInMiddle(_ message: String) -> String {
        guard message.utf8.count > Limits.errorBytes else { return message }
        let start = message.truncatedPrefix(maxBytes: Limits.errorBytes / 2) + "\n"
        return start + message.truncatedSuffix(maxBytes: Limits.errorBytes - start.utf8.count)
    }

    private mutating func parseFailure(_ jsonPointer: String) throws(JSONError) -> TaskFailure? {
        let expected = "an object with \(Self.errorNames.joined(separator: ", "))"
        guard try reader.validateNextValueKind(.object, at: jsonPointer, describedAs: expected, allowsNull: false)
        else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.errorNames, at: jsonPointer)
        var failure = TaskFailure(type: "handler_error", message: "", isRetryable: true)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "type":
                failure.type =
                    try reader.readBoundedString(at: fieldPointer, maxBytes: Limits.nameBytes) ?? failure.type
            case "message": failure.message = Self.truncatedInMiddle(try reader.readString(at: fieldPointer) ?? "")
            case "logs": failure.logs = try reader.readAttemptLogs(at: fieldPointer)
            case "retryable": failure.isRetryable = try reader.readBool(at: fieldPointer) ?? true
            default:
                failure.retryAfter = try reader.readSecondsAsMilliseconds(
                    at: fieldPointer, maxSeconds: Int(Limits.retryAfterMilliseconds / 1000)
                ).map {
                    UInt32($0)
                }
            }
        }
        return failure
    }

    /// Parses the body of `POST /api/leases/{lease}/wait`.
    static func parseSuspension(_ body: [UInt8]) throws(Problem) -> Suspension {
        try parseBody(body, describedAs: "wait request") { (parser) throws(JSONError) in try parser.parseSuspension("")
        }
            ?? Suspension()
    }

    private mutating func parseSuspension(_ jsonPointer: String) throws(JSONError) -> Suspension? {
        let expected = "an object with any of \(Self.waitNames.joined(separator: ", "))"
        guard try reader.validateNextValueKind(.object, at: jsonPointer, describedAs: expected, allowsNull: false)
        else { return nil }
        let errorsBefore = reader.errors.count
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.waitNames, at: jsonPointer)
        var (tasks, signals) = ([TaskID](), [String]())
        var wait = Suspension()
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "seconds":
                wait.delay = try reader.readSecondsAsMilliseconds(at: fieldPointer, maxSeconds: Limits.horizonSeconds)
            case "any": wait.isAny = try reader.readBool(at: fieldPointer) ?? false
            case "checkpoint": wait.checkpoint = try readCheckpoint(at: fieldPointer)
            case "signals":
                try forEachArrayElement(at: fieldPointer, maxCount: Limits.awaited, allowsNull: true) {
                    (parser, fieldPointer) throws(JSONError) in
                    if let name = try parser.reader.readSignalName(at: fieldPointer) { signals.append(name) }
                }
            default:
                tasks = try readStringArray(at: fieldPointer, maxCount: Limits.awaited, allowsNull: true) {
                    reader, text, fieldPointer in
                    if TaskID(text) == nil {
                        reader.reportError(at: fieldPointer, "must be a task ID, got \(quoted(text))")
                    }
                    return TaskID(text)
                }
            }
        }
        wait.awaited = Suspension(tasks: tasks, signals: signals).awaited
        if reader.errors.count == errorsBefore, let excess = wait.limitViolation {
            reader.reportError(at: jsonPointer, excess)
        }
        return wait
    }

    // MARK: Helpers

    private static func parseLeaseID(
        _ text: String, at fieldPointer: String, reportingErrorsTo reader: inout FieldReader
    )
        -> WorkerLease?
    {
        let lease = WorkerLease(text)
        if lease == nil {
            reader.reportError(at: fieldPointer, "must be a lease ID returned by POST /api/leases, got \(quoted(text))")
        }
        return lease
    }

    private mutating func readStringArray<Value>(
        at jsonPointer: String, maxCount: Int, allowsNull: Bool = false,
        parseElement value: (inout FieldReader, String, String) -> Value?
    ) throws(JSONError) -> [Value] {
        var values: [Value] = []
        try forEachArrayElement(at: jsonPointer, maxCount: maxCount, allowsNull: allowsNull) {
            (parser, fieldPointer) throws(JSONError) in
            guard let text = try parser.reader.readString(at: fieldPointer, allowsNull: false) else { return }
            if let value = value(&parser.reader, text, fieldPointer) { values.append(value) }
        }
        return values
    }

    /// Calls `read` for each element of the next JSON array. Elements beyond `maxCount` are skipped and reported as an
    /// error, so that an oversized array allocates no extra memory.
    private mutating func forEachArrayElement(
        at jsonPointer: String, maxCount: Int, allowsNull: Bool,
        _ read: (inout LeaseParser, String) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.validateNextValueKind(.array, at: jsonPointer, allowsNull: allowsNull) else { return }
        try reader.parser.beginArray()
        var isFirst = true
        var position = 0
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            position += 1
            if position <= maxCount {
                try read(&self, "\(jsonPointer)/\(position - 1)")
            } else {
                try reader.parser.skipValue()
            }
        }
        if position > maxCount {
            reader.reportError(at: jsonPointer, "must have at most \(maxCount) elements, got \(position)")
        }
    }
}
