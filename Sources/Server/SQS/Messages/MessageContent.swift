import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The content of a message, which is stored as its task's payload: `{"body": "...", "attributes": {...}}`.
///
/// A task that was submitted through the Apus API can have any payload. Its JSON text is then the message's body.
struct MessageContent: Sendable {
    /// Where a message in a dead-letter queue came from.
    struct Origin: Sendable {
        let messageID: TaskID
        let queue: String
        let receiveCount: UInt32
    }

    let body: String
    var attributes: [MessageAttribute] = []
    var traceHeader: String?
    var deduplicationID: String?
    var origin: Origin?

    init(body: String) { self.body = body }

    init(payload: [UInt8]) {
        // Dropped: the reason why the payload is not a message, because the whole payload then serves as the body.
        self = (try? Self.decode(payload)) ?? MessageContent(body: String(decoding: payload, as: UTF8.self))
    }

    private static func decode(_ payload: [UInt8]) throws -> MessageContent? {
        let fields = try SQSValue(jsonObject: payload)
        let names = ["body", "attributes", "trace_header", "deduplication_id", "origin"]
        guard case .object(let members) = fields, members.allSatisfy({ names.contains($0.name) }) else { return nil }
        var content = MessageContent(body: try fields.requiredText("body"))
        content.attributes = try MessageAttribute.list("attributes", in: fields)
        content.traceHeader = try fields.text("trace_header")
        content.deduplicationID = try fields.text("deduplication_id")
        if let origin = fields["origin"], let id = TaskID(try origin.requiredText("id")),
            let count = UInt32(try origin.requiredText("receives"))
        {
            content.origin = Origin(messageID: id, queue: try origin.requiredText("queue"), receiveCount: count)
        }
        return content
    }

    /// The size that counts toward `MaximumMessageSize`.
    var size: Int { attributes.reduce(body.utf8.count) { $0 + $1.size } }

    private var payload: [UInt8] {
        SQSValue([
            "body": .text(body), "attributes": MessageAttribute.value(of: attributes),
            "trace_header": traceHeader.map(SQSValue.text),
            "deduplication_id": deduplicationID.map(SQSValue.text),
            "origin": origin.map {
                SQSValue([
                    "id": .text($0.messageID.description), "queue": .text($0.queue),
                    "receives": .text(String($0.receiveCount)),
                ])
            },
        ]).json
    }

    /// Returns the task that stores this message in `queue`. The queue's retry settings and timeout apply only if an
    /// Apus worker takes the task.
    func taskSpec(in queue: SQSQueue, group: String?, sender: String?) -> TaskSpec {
        var spec = TaskSpec(
            type: queue.taskType, payload: payload, queue: queue.settings.name,
            expiry: UInt64(queue.number(.retention)) * 1000,
            resultTTL: Limits.deletedMessageMilliseconds)
        let retries = queue.settings.maxRetries ?? spec.retry.maxRetries
        if let retry = queue.settings.retry { spec.retry = retry }
        spec.retry.maxRetries = retries
        if let timeout = queue.settings.timeout { spec.timeout = timeout }
        spec.submittedBy = sender
        if queue.isFIFO { spec.joinFIFOGroup(group ?? "default") } else { spec.fairnessKey = group }
        return spec
    }
}

extension TaskSpec.Idempotency {
    /// Makes a later task with the same key a repetition, whatever its content.
    init(key: String, seconds: Int) {
        self.init(key: key, body: BodyDigest(high: 0, low: 0), window: UInt64(seconds) * 1000)
    }
}

extension TaskID {
    /// The sequence number of a FIFO message. It has a fixed width, so that it also sorts correctly as text.
    var sequenceNumber: String {
        let digits = String(ticks)
        return String(repeating: "0", count: 20 - digits.utf8.count) + digits
    }
}

extension Limits {
    /// How long the task of a deleted or expired message is kept.
    static let deletedMessageMilliseconds: UInt64 = 1000
    /// The part of `payloadBytes` that a new message leaves free, so that redrive can add its `Origin`.
    static let messageOriginBytes = 256
}
