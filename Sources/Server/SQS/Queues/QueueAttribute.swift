import ApusPrimitives
import ApusService
import ApusViews

/// A queue attribute that clients can set.
struct QueueAttribute: Sendable {
    enum Format {
        case number(ClosedRange<Int>)
        case choice([String])
        case text
        case redrivePolicy
    }

    let name: String
    let format: Format
    /// Empty if the attribute is absent by default.
    var defaultValue = ""
    var isOnlyForFIFO = false

    static let delay = QueueAttribute(name: "DelaySeconds", format: .number(Limits.sqsDelaySeconds), defaultValue: "0")
    static let maximumSize = QueueAttribute(
        name: "MaximumMessageSize", format: .number(1024...Limits.sqsMessageBytes),
        defaultValue: "\(Limits.sqsMessageBytes)")
    static let retention = QueueAttribute(
        name: "MessageRetentionPeriod", format: .number(60...Limits.sqsRetentionSeconds), defaultValue: "345600")
    static let waitTime = QueueAttribute(
        name: "ReceiveMessageWaitTimeSeconds", format: .number(Limits.sqsWaitSeconds), defaultValue: "0")
    static let visibility = QueueAttribute(
        name: "VisibilityTimeout", format: .number(Limits.sqsVisibilitySeconds), defaultValue: "30")
    static let redrivePolicy = QueueAttribute(name: "RedrivePolicy", format: .redrivePolicy)
    static let fifo = QueueAttribute(
        name: "FifoQueue", format: .choice(["true"]), defaultValue: "true", isOnlyForFIFO: true)
    static let contentDeduplication = QueueAttribute(
        name: "ContentBasedDeduplication", format: .choice(["true", "false"]), defaultValue: "false",
        isOnlyForFIFO: true)
    static let deduplicationScope = QueueAttribute(
        name: SQSQueueSettings.deduplicationScopeAttribute, format: .choice(["queue", "messageGroup"]),
        defaultValue: "queue",
        isOnlyForFIFO: true)

    static let all = [
        delay, maximumSize, retention, waitTime, visibility, redrivePolicy, fifo, contentDeduplication,
        deduplicationScope,
        // The following attributes have no effect. They are stored so that provisioning tools see what they have set.
        QueueAttribute(
            name: "FifoThroughputLimit", format: .choice(["perQueue", "perMessageGroupId"]), defaultValue: "perQueue",
            isOnlyForFIFO: true),
        QueueAttribute(name: "Policy", format: .text), QueueAttribute(name: "RedriveAllowPolicy", format: .text),
        QueueAttribute(name: "KmsMasterKeyId", format: .text),
        QueueAttribute(name: "KmsDataKeyReusePeriodSeconds", format: .number(60...86_400)),
        QueueAttribute(name: "SqsManagedSseEnabled", format: .choice(["true", "false"]), defaultValue: "false"),
    ]

    /// Validates a client's attributes, and returns them in the stored form, in which a default value is empty.
    static func normalize(_ given: [String: String], isFIFO: Bool) throws(SQSError) -> [String: String] {
        var values: [String: String] = [:]  // Bound: one entry per element of `all`.
        for key in given.keys.indexSorted() {
            // Spaces around a name are a typo that other SQS servers tolerate.
            let (name, text) = (key.filter { $0 != " " }, given[key] ?? "")
            if name == fifo.name, !isFIFO, text.lowercased() == "false" { continue }
            guard let attribute = all.first(where: { $0.name == name }) else { throw .unknownAttribute(name) }
            guard isFIFO || !attribute.isOnlyForFIFO else {
                throw SQSError(
                    "InvalidAttributeName", "The attribute \(name) requires a queue whose name ends with .fifo.")
            }
            let value = try attribute.normalize(text)
            values[name] = value == attribute.defaultValue ? "" : value
        }
        return values
    }

    private func normalize(_ text: String) throws(SQSError) -> String {
        let expected: String
        switch format {
        case .text: return text
        case .number(let range):
            if let number = Int(text), range.contains(number) { return String(number) }
            expected = "a number from \(range.lowerBound) to \(range.upperBound)"
        case .choice(let choices):
            if let choice = choices.first(where: { $0.lowercased() == text.lowercased() }) { return choice }
            expected = choices.joined(separator: " or ")
        case .redrivePolicy:
            if text.isEmpty || text == "{}" { return "" }
            guard let policy = RedrivePolicy(text) else {
                throw .invalidValue(
                    text, of: name,
                    reason: "Must be a JSON object with deadLetterTargetArn, and a maxReceiveCount from 1 to 1000.")
            }
            return policy.json
        }
        throw SQSError("InvalidAttributeValue", "Invalid value for the parameter \(name). It must be \(expected).")
    }
}

/// The rule that moves a message to a dead-letter queue after too many receives.
struct RedrivePolicy {
    let targetARN: String
    let maxReceiveCount: Int

    init?(_ json: String) {
        // Dropped: the syntax error, because the caller describes the expected form instead.
        guard let policy = try? SQSValue(jsonObject: Array(json.utf8)),
            case .text(let arn)? = policy["deadLetterTargetArn"],
            case .text(let text)? = policy["maxReceiveCount"], let count = Int(text), (1...1000).contains(count)
        else { return nil }
        (targetARN, maxReceiveCount) = (arn, count)
    }

    var targetName: String { String(targetARN.split(separator: ":").last ?? "") }

    /// The stored form, which `CreateQueue` compares with that of an existing queue, on Apus 1.3 too.
    var json: String { json(space: " ") }
    /// The form that AWS returns, and that provisioning tools compare with their own.
    var compactJSON: String { json(space: "") }

    /// A hidden attribute of the queues that return `compactJSON`. A policy that Apus 1.3 has set keeps its spaces until
    /// it is set again, so that an upgrade changes no attribute.
    static let compactMarker = "ApusCompactRedrivePolicy"

    /// Returns the attributes to store for the normalized `attributes` of a request.
    static func addingCompactMarker(to attributes: [String: String]) -> [String: String] {
        var marked = attributes
        marked[compactMarker] = attributes[QueueAttribute.redrivePolicy.name].map { $0.isEmpty ? "" : "true" }
        return marked
    }

    private func json(space: String) -> String {
        let arn = String(decoding: SQSValue.text(targetARN).json, as: UTF8.self)
        return "{\"deadLetterTargetArn\":\(space)\(arn),\(space)\"maxReceiveCount\":\(space)\(maxReceiveCount)}"
    }
}

extension SQSError {
    static func unknownAttribute(_ name: String) -> SQSError {
        SQSError("InvalidAttributeName", "Unknown Attribute \(quoted(name)).")
    }
}

/// The limits of AWS.
extension Limits {
    static let sqsMessageBytes = 1 << 20
    static let sqsDelaySeconds = 0...900
    static let sqsWaitSeconds = 0...20
    static let sqsVisibilitySeconds = 0...43_200
    static let sqsRetentionSeconds = 1_209_600
    static let sqsBatchEntries = 10
    static let sqsTags = 50
}
