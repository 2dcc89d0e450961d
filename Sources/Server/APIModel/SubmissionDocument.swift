public import ApusPrimitives
package import ApusTaskLedger
package import ApusViews

/// A task submission, as sent by clients and as shown in a schedule. Nil fields take the server's defaults.
public struct SubmissionDocument: Hashable, Sendable, Decodable {
    public var taskType: String
    /// The task's input. The bytes must be valid JSON, which this type does not check.
    public var payload: VerbatimJSON?
    /// The priority, from 1 (lowest) to 10 (highest).
    public var priority: Int?
    public var queue: String?
    public var maxRetries: Int?
    public var retry: TaskDocument.Retry?
    /// The time limit for each attempt, in seconds.
    public var timeout: Double?
    /// The number of seconds to wait before the task can start.
    public var delay: Double?
    /// The number of seconds after submission at which the task expires. No attempt starts after that time.
    public var expiresIn: Double?
    /// The delivery guarantee: `at_least_once` or `at_most_once`.
    public var delivery: String?
    public var callbackURL: String?
    /// The number of seconds to keep the task's outcome.
    public var resultTTL: Double?
    public var metadata: [String: String]?
    public var fairnessKey: String?
    public var submittedBy: String?
    public var orderingKey: String?
    /// The deduplication settings, as in a request.
    public var unique: VerbatimJSON?

    enum CodingKeys: String, CodingKey {
        case payload, priority, queue, retry, timeout, delay, delivery, metadata, unique
        case orderingKey = "ordering_key"
        case taskType = "task_type"
        case maxRetries = "max_retries"
        case expiresIn = "expires_in"
        case callbackURL = "callback_url"
        case resultTTL = "result_ttl"
        case fairnessKey = "fairness_key"
        case submittedBy = "submitted_by"
    }

    public init(taskType: String, payload: VerbatimJSON? = nil) {
        self.taskType = taskType
        self.payload = payload
    }

    /// Creates the document for the task that a schedule submits. The fields listed in `inherited` are nil, because
    /// they take the queue's defaults each time the schedule runs.
    package init(_ spec: TaskSpec, inherited: ScheduleSettings.Inherited) {
        self.init(taskType: spec.type, payload: VerbatimJSON(spec.payload))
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
        unique = spec.keyClaim?.unique.map(Self.scheduledUniqueField)
        orderingKey = unique == nil ? spec.keyClaim?.orderingKey : nil
    }

    /// Returns the `unique` field of a schedule's task, which can only have the options of `keep`.
    private static func scheduledUniqueField(_ unique: Uniqueness) -> VerbatimJSON {
        var json = Array(#"{"key":"#.utf8) + JSONWriter.encodedBytes(of: unique.key)
        json += #","on_repeat":"keep","until":"#.utf8
        switch unique.until {
        case .start: json += JSONWriter.encodedBytes(of: "start")
        case .end: json += JSONWriter.encodedBytes(of: "end")
        case .period(let milliseconds): json += JSONWriter.encodedBytes(of: Double(milliseconds) / 1000)
        }
        return VerbatimJSON(json + [UInt8(ascii: "}")])
    }
}

extension SubmissionDocument: JSONWritable {
    public func write(to json: inout JSONWriter) { write(to: &json, includingNulls: false) }

    /// Writes the submission as a JSON object.
    ///
    /// - Parameter includingNulls: Whether to write nil fields as `null`. A nil `delay` is always omitted, because a
    ///   schedule's task cannot have a delay. So are nil `orderingKey` and `unique`, because a schedule may be
    ///   sent back to an older node, which rejects unknown fields.
    package func write(to json: inout JSONWriter, includingNulls: Bool) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            func writeMember(_ key: CodingKeys, value: (some JSONWritable)?) {
                if includingNulls || value != nil { object.writeMember(key, value) }
            }
            writeMember(.taskType, value: taskType)
            writeMember(.payload, value: payload)
            writeMember(.priority, value: priority)
            writeMember(.queue, value: queue)
            writeMember(.maxRetries, value: maxRetries)
            writeMember(.retry, value: retry)
            writeMember(.timeout, value: timeout)
            if let delay { writeMember(.delay, value: delay) }
            writeMember(.expiresIn, value: expiresIn)
            writeMember(.delivery, value: delivery)
            writeMember(.callbackURL, value: callbackURL)
            writeMember(.resultTTL, value: resultTTL)
            writeMember(.metadata, value: metadata)
            writeMember(.fairnessKey, value: fairnessKey)
            writeMember(.submittedBy, value: submittedBy)
            if let orderingKey { writeMember(.orderingKey, value: orderingKey) }
            if let unique { writeMember(.unique, value: unique) }
        }
    }
}
