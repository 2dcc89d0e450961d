import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// What a worker sends: what it would take and what it has, and how attempts have ended.
struct LeaseParser {
    typealias Outcome = (lease: WorkerLease, outcome: LeaseOutcome)

    private static let requestNames = [
        "worker", "task_types", "queues", "max", "wait", "lease_seconds", "holding", "outcomes",
    ]
    private static let outcomeNames = ["lease", "result", "error", "release", "wait"]
    private static let waitNames = ["seconds", "signals", "tasks", "any", "checkpoint"]
    private static let errorNames = ["type", "message", "retryable", "retry_after"]

    private static let newsNames = ["progress", "note", "checkpoint"]

    private var reader: FieldReader

    private init(_ body: [UInt8]) {
        reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
    }

    private static func read<Value>(
        _ body: [UInt8], in what: String, _ read: (inout LeaseParser) throws(JSONError) -> Value
    ) throws(Problem) -> Value {
        var parser = LeaseParser(body)
        let value: Value
        do {
            value = try read(&parser)
            try parser.reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else {
            throw Problem.invalid(parser.reader.errors, in: what, effect: "nothing was changed")
        }
        return value
    }

    // MARK: Asking for tasks

    /// Body of `POST /api/leases`.
    static func request(_ body: [UInt8]) throws(Problem) -> (request: LeaseRequest, outcomes: [Outcome]) {
        let (request, outcomes) = try read(body, in: "request") { (parser) throws(JSONError) in try parser.request() }
        // An error was reported if it is missing.
        guard let request else { throw Problem.invalid("/worker", "is required") }
        return (request, outcomes)
    }

    private mutating func request() throws(JSONError) -> (LeaseRequest?, [Outcome]) {
        let list = Self.requestNames.joined(separator: ", ")
        guard try reader.next(isObjectNamed: "an object with \(list)") else { return (nil, []) }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.requestNames)
        var worker: NodeName?
        var outcomes: [Outcome] = []
        var request = LeaseRequest(worker: Self.nobody, taskTypes: [])
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "worker":
                guard let name = try reader.string(place, "a worker name", orNull: false) else { break }
                worker = NodeName(name)
                if worker == nil { reader.report(place, "\(nameRule), got \(quoted(name))") }
            case "task_types": request.taskTypes = try taskTypes(place)
            case "queues":
                request.queues = try strings(place, upTo: Limits.queuesOfWorker, orNull: true) { reader, text, place in
                    guard !NodeName.isValid(text) else { return text }
                    reader.report(place, "\(nameRule), got \(quoted(text))")
                    return nil
                }
            case "max": request.limit = try reader.whole(place, in: 0...Limits.leasesOfWorker) ?? request.limit
            case "wait":
                request.wait =
                    try reader.seconds(place, upTo: Limits.waitSeconds).map { .milliseconds(Int64($0)) } ?? .zero
            case "lease_seconds": request.silence = try silence(place) ?? request.silence
            case "holding":
                guard try reader.parser.peek() != .null else {
                    try reader.parser.skipValue()
                    break
                }
                request.holding = try strings(place, upTo: Limits.leasesOfWorker) { reader, text, place in
                    Self.lease(text, place, &reader)
                }
            default: outcomes = try self.outcomes(place, orNull: true)
            }
        }
        for name in ["worker", "task_types"] where !members.met.contains(name) {
            reader.report("/\(name)", "is required")
        }
        guard let worker else {
            if members.met.contains("worker"), reader.errors.isEmpty { reader.report("/worker", "is required") }
            return (nil, outcomes)
        }
        request.worker = worker
        return (request, outcomes)
    }

    private static let nobody: NodeName = {
        guard let name = NodeName("nobody") else { preconditionFailure("the placeholder worker name must be valid") }
        return name
    }()

    private mutating func taskTypes(_ place: String) throws(JSONError) -> [String] {
        try strings(place, upTo: Limits.workerTypes) { reader, text, place in
            guard (1...Limits.nameBytes).contains(text.utf8.count) else {
                reader.report(place, "must be 1 to \(Limits.nameBytes) bytes long, got \(text.utf8.count)")
                return nil
            }
            guard !text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) else {
                reader.report(place, "must not contain control characters")
                return nil
            }
            guard !text.hasPrefix(TaskSpec.reservedTypes) else {
                reader.report(
                    place, "must not start with the reserved prefix \"\(TaskSpec.reservedTypes)\"")
                return nil
            }
            return text
        }
    }

    /// Body of `POST /api/leases/{lease}/extend`.
    static func silence(_ body: [UInt8]) throws(Problem) -> Duration {
        try read(body, in: "request") { (parser) throws(JSONError) in
            guard try parser.reader.next(isObjectNamed: "an object with \"lease_seconds\"") else { return .zero }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: ["lease_seconds"])
            var silence: Duration?
            while let (_, place) = try parser.reader.next(&members) { silence = try parser.silence(place) }
            if silence == nil, parser.reader.errors.isEmpty { parser.reader.report("/lease_seconds", "is required") }
            return silence ?? .zero
        }
    }

    private mutating func silence(_ place: String) throws(JSONError) -> Duration? {
        let range = Limits.leaseSecondsRange
        return try reader.fraction(place, in: Double(range.lowerBound)...Double(range.upperBound)).map {
            .milliseconds(Int64(($0 * 1000).rounded()))
        }
    }

    // MARK: While it runs

    /// Body of `POST /api/leases/{lease}/progress`.
    static func news(_ body: [UInt8], of attempt: AttemptID, at time: Timestamp) throws(Problem) -> AttemptNews {
        try read(body, in: "request") { (parser) throws(JSONError) in
            var news = AttemptNews(attempt: attempt)
            guard try parser.reader.next(isObjectNamed: "an object with \(newsNames.joined(separator: ", "))") else {
                return news
            }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: newsNames)
            var (fraction, note): (Double?, String?)
            while let (key, place) = try parser.reader.next(&members) {
                switch key {
                case "progress": fraction = try parser.reader.fraction(place, in: 0...1)
                case "note": note = try parser.reader.string(place)
                default: news.checkpoint = try parser.checkpoint(place)
                }
            }
            if note != nil, fraction == nil, parser.reader.errors.isEmpty {
                parser.reader.report("/progress", "is required when \"note\" is set")
            }
            news.progress = fraction.map { TaskProgress($0, note, at: time) }
            return news
        }
    }

    /// JSON, byte for byte; null: nothing any more.
    private mutating func checkpoint(_ place: String) throws(JSONError) -> [UInt8] {
        let isNull = try reader.parser.peek() == .null
        let range = try reader.parser.skipValue()
        if range.count > Limits.checkpointBytes {
            reader.report(place, "must be at most \(Limits.checkpointBytes) bytes, got \(range.count)")
        }
        return isNull ? [] : Array(reader.parser.bytes[range])
    }

    // MARK: Outcomes

    /// Body of `POST /api/leases/outcomes`.
    static func outcomes(_ body: [UInt8]) throws(Problem) -> [Outcome] {
        try read(body, in: "outcomes") { (parser) throws(JSONError) in try parser.outcomes("") }
    }

    private mutating func outcomes(_ pointer: String, orNull: Bool = false) throws(JSONError) -> [Outcome] {
        var outcomes: [Outcome] = []
        try elements(pointer, upTo: Limits.leasesOfWorker, orNull: orNull) { (parser, place) throws(JSONError) in
            if let outcome = try parser.outcome(place) { outcomes.append(outcome) }
        }
        return outcomes
    }

    private mutating func outcome(_ pointer: String) throws(JSONError) -> Outcome? {
        let expected = "an object with \"lease\" and one of \"result\", \"error\", \"wait\" or \"release\""
        guard try reader.next(is: .object, pointer, expected, orNull: false) else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.outcomeNames, at: pointer)
        var lease: WorkerLease?
        var outcome: LeaseOutcome?
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "lease":
                if let text = try reader.string(place, "a lease ID", orNull: false) {
                    lease = Self.lease(text, place, &reader)
                }
            case "result": outcome = .completed(try result(place))
            case "error": outcome = try failure(place).map { .failed($0) }
            case "wait": outcome = try suspension(place).map { .waits($0) }
            default:
                guard try reader.bool(place) == true else {
                    reader.report(place, "must be true or omitted")
                    break
                }
                outcome = .released
            }
        }
        if !members.met.contains("lease") { reader.report(pointer + "/lease", "is required") }
        let ends = members.met.filter { $0 != "lease" }
        if ends.count != 1 {
            reader.report(
                pointer, "must have exactly one of \"result\", \"error\", \"wait\" or \"release\", got \(ends.count)")
        }
        guard let lease, let outcome else { return nil }
        return (lease, outcome)
    }

    /// Body of `POST /api/leases/{lease}/complete`: none is a result of null.
    static func result(_ body: [UInt8]) throws(Problem) -> [UInt8] {
        guard !body.isEmpty else { return Array("null".utf8) }
        return try read(body, in: "result") { (parser) throws(JSONError) in
            guard try parser.reader.next(isObjectNamed: "an object with \"result\"") else { return [] }
            try parser.reader.parser.beginObject()
            var members = FieldReader.Members(of: ["result"])
            var result = Array("null".utf8)
            while let (_, place) = try parser.reader.next(&members) { result = try parser.result(place) }
            return result
        }
    }

    /// JSON, byte for byte.
    private mutating func result(_ place: String) throws(JSONError) -> [UInt8] {
        let range = try reader.parser.skipValue()
        if range.count > Limits.resultBytes {
            reader.report(place, "must be at most \(Limits.resultBytes) bytes, got \(range.count)")
        }
        return Array(reader.parser.bytes[range])
    }

    /// Body of `POST /api/leases/{lease}/fail`.
    static func failure(_ body: [UInt8]) throws(Problem) -> TaskFailure {
        let failure = try read(body, in: "error") { (parser) throws(JSONError) in try parser.failure("") }
        return failure ?? TaskFailure(type: "", message: "", isRetryable: true)
    }

    /// A long text loses its middle: most languages begin a trace of calls with its cause, and Python ends it so.
    private static func kept(of message: String) -> String {
        guard message.utf8.count > Limits.errorBytes else { return message }
        let start = message.start(upTo: Limits.errorBytes / 2) + "\n"
        return start + message.end(upTo: Limits.errorBytes - start.utf8.count)
    }

    private mutating func failure(_ pointer: String) throws(JSONError) -> TaskFailure? {
        let expected = "an object with \(Self.errorNames.joined(separator: ", "))"
        guard try reader.next(is: .object, pointer, expected, orNull: false) else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.errorNames, at: pointer)
        var failure = TaskFailure(type: "handler_error", message: "", isRetryable: true)
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "type": failure.type = try reader.text(place, upTo: Limits.nameBytes) ?? failure.type
            case "message": failure.message = Self.kept(of: try reader.string(place) ?? "")
            case "retryable": failure.isRetryable = try reader.bool(place) ?? true
            default:
                failure.retryAfter = try reader.seconds(place, upTo: Int(Limits.retryAfterMilliseconds / 1000)).map {
                    UInt32($0)
                }
            }
        }
        return failure
    }

    /// Body of `POST /api/leases/{lease}/wait`.
    static func suspension(_ body: [UInt8]) throws(Problem) -> Suspension {
        try read(body, in: "wait request") { (parser) throws(JSONError) in try parser.suspension("") } ?? Suspension()
    }

    private mutating func suspension(_ pointer: String) throws(JSONError) -> Suspension? {
        let expected = "an object with any of \(Self.waitNames.joined(separator: ", "))"
        guard try reader.next(is: .object, pointer, expected, orNull: false) else { return nil }
        let errorsBefore = reader.errors.count
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.waitNames, at: pointer)
        var (tasks, signals) = ([TaskID](), [String]())
        var wait = Suspension()
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "seconds": wait.delay = try reader.seconds(place, upTo: Limits.horizonSeconds)
            case "any": wait.isAny = try reader.bool(place) ?? false
            case "checkpoint": wait.checkpoint = try checkpoint(place)
            case "signals":
                try elements(place, upTo: Limits.awaited, orNull: true) { (parser, place) throws(JSONError) in
                    if let name = try parser.reader.signal(place) { signals.append(name) }
                }
            default:
                tasks = try strings(place, upTo: Limits.awaited, orNull: true) { reader, text, place in
                    if TaskID(text) == nil { reader.report(place, "must be a task ID, got \(quoted(text))") }
                    return TaskID(text)
                }
            }
        }
        wait.awaited = Suspension(tasks: tasks, signals: signals).awaited
        if reader.errors.count == errorsBefore, let excess = wait.excess { reader.report(pointer, excess) }
        return wait
    }

    // MARK: Parts

    private static func lease(_ text: String, _ place: String, _ reader: inout FieldReader) -> WorkerLease? {
        let lease = WorkerLease(text)
        if lease == nil { reader.report(place, "must be a lease ID returned by POST /api/leases, got \(quoted(text))") }
        return lease
    }

    private mutating func strings<Value>(
        _ pointer: String, upTo limit: Int, orNull: Bool = false,
        _ value: (inout FieldReader, String, String) -> Value?
    ) throws(JSONError) -> [Value] {
        var values: [Value] = []
        try elements(pointer, upTo: limit, orNull: orNull) { (parser, place) throws(JSONError) in
            guard let text = try parser.reader.string(place, orNull: false) else { return }
            if let value = value(&parser.reader, text, place) { values.append(value) }
        }
        return values
    }

    /// Past the limit nothing is read, so that a long array costs no more than its bytes.
    private mutating func elements(
        _ pointer: String, upTo limit: Int, orNull: Bool,
        _ read: (inout LeaseParser, String) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.next(is: .array, pointer, orNull: orNull) else { return }
        try reader.parser.beginArray()
        var isFirst = true
        var position = 0
        while try reader.parser.nextElement(isFirst: &isFirst) {
            position += 1
            if position <= limit {
                try read(&self, "\(pointer)/\(position - 1)")
            } else {
                try reader.parser.skipValue()
            }
        }
        if position > limit { reader.report(pointer, "must have at most \(limit) elements, got \(position)") }
    }
}
