public import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// A task as clients send it, and as its schedule shows it. What is nil is left to the server's defaults.
public struct SubmissionDocument: Hashable, Sendable, Decodable {
    public var taskType: String
    /// Has to be JSON; it is not looked at here.
    public var payload: RawJSON?
    /// 1...10
    public var priority: Int?
    public var queue: String?
    public var maxRetries: Int?
    public var retry: TaskDocument.Retry?
    /// Seconds that one attempt may take.
    public var timeout: Double?
    /// Seconds until it may start.
    public var delay: Double?
    /// Seconds after which it is not started any more.
    public var expiresIn: Double?
    /// `at_least_once` or `at_most_once`.
    public var delivery: String?
    public var callbackURL: String?
    /// Seconds for which its outcome is kept.
    public var resultTTL: Double?
    public var metadata: [String: String]?
    public var fairnessKey: String?
    public var submittedBy: String?

    enum CodingKeys: String, CodingKey {
        case payload, priority, queue, retry, timeout, delay, delivery, metadata
        case taskType = "task_type"
        case maxRetries = "max_retries"
        case expiresIn = "expires_in"
        case callbackURL = "callback_url"
        case resultTTL = "result_ttl"
        case fairnessKey = "fairness_key"
        case submittedBy = "submitted_by"
    }

    public init(taskType: String, payload: RawJSON? = nil) {
        self.taskType = taskType
        self.payload = payload
    }

    /// The task of a schedule: nil is what its queue says when it fires.
    init(_ spec: TaskSpec, inherited: ScheduleSettings.Inherited) {
        self.init(taskType: spec.type, payload: RawJSON(spec.payload))
        priority = Int(spec.priority.rawValue)
        queue = spec.queue
        maxRetries = inherited.contains(.maxRetries) ? nil : Int(spec.retry.maxRetries)
        retry = inherited.contains(.retry) ? nil : TaskDocument.Retry(spec.retry)
        timeout = inherited.contains(.timeout) ? nil : Double(spec.timeout) / 1000
        expiresIn = spec.expiry.map { Double($0) / 1000 }
        delivery = spec.delivery.name
        callbackURL = spec.callbackURL
        resultTTL = Double(spec.resultTTL) / 1000
        metadata = spec.labels
        fairnessKey = spec.fairnessKey
        submittedBy = spec.submittedBy
    }
}

extension SubmissionDocument: JSONWritable {
    public func write(to json: inout JSONWriter) { write(to: &json, withNulls: false) }

    /// - Parameter withNulls: also what is nil, but for what a schedule's task cannot have.
    func write(to json: inout JSONWriter, withNulls: Bool) {
        json.writeObject(CodingKeys.self) { object in
            func put(_ key: CodingKeys, _ value: (some JSONWritable)?) {
                if withNulls || value != nil { object.put(key, value) }
            }
            put(.taskType, taskType)
            put(.payload, payload)
            put(.priority, priority)
            put(.queue, queue)
            put(.maxRetries, maxRetries)
            put(.retry, retry)
            put(.timeout, timeout)
            if let delay { put(.delay, delay) }
            put(.expiresIn, expiresIn)
            put(.delivery, delivery)
            put(.callbackURL, callbackURL)
            put(.resultTTL, resultTTL)
            put(.metadata, metadata)
            put(.fairnessKey, fairnessKey)
            put(.submittedBy, submittedBy)
        }
    }
}
