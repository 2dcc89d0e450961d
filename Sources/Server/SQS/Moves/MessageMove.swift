import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A request to move the messages of a dead-letter queue, which is the payload of an `apus.move_messages` task.
struct MessageMove: Sendable {
    /// The task's queue.
    static let queue = "message-moves"
    /// The metadata key by which the moves of a queue are listed. Its value is `label(of:)`.
    static let sourceLabel = "source"

    let source: String
    /// Distinguishes the source from a later queue with the same name.
    let sourceCreatedAt: Int
    /// Nil means the queue that each message came from.
    let destination: String?
    /// The maximum number of messages per second, or nil for `Limits.sqsMoveRate`.
    let rate: Int?
    /// The number of messages when the move was requested.
    let total: Int

    init(source: SQSQueue, destination: String?, rate: Int?, total: Int) {
        (self.source, sourceCreatedAt) = (source.sqs.name, Int(source.sqs.createdAt.milliseconds))
        (self.destination, self.rate, self.total) = (destination, rate, total)
    }

    init?(payload: [UInt8]) {
        do {
            let fields = try SQSValue(jsonObject: payload)
            source = try fields.requiredText("source")
            sourceCreatedAt = try fields.integer("source_created_at", in: 0...Int.max) ?? 0
            destination = try fields.text("destination")
            rate = try fields.integer("rate", in: 1...Limits.sqsMoveRate)
            total = try fields.integer("total", in: 0...Int.max) ?? 0
        } catch {
            return nil
        }
    }

    static func label(of source: SQSQueue) -> TaskSpec.Label {
        TaskSpec.Label(key: sourceLabel, value: "\(source.sqs.name)@\(source.sqs.createdAt.milliseconds)")
    }

    /// Returns the task that performs the move. Its unique key admits one unfinished move per source.
    func taskSpec(from queue: SQSQueue, submittedBy: String?) -> TaskSpec {
        let payload = SQSValue([
            "source": .text(source), "source_created_at": .number(sourceCreatedAt),
            "destination": destination.map(SQSValue.text),
            "rate": rate.map(SQSValue.number), "total": .number(total),
        ])
        let label = Self.label(of: queue)
        let digest = queue.sqs.keyedDigest(of: "move", bytes: 8)
        var spec = TaskSpec(
            type: TaskSpec.messageMoveType, payload: payload.json, queue: Self.queue,
            resultTTL: UInt64(Limits.sqsRetentionSeconds) * 1000, metadata: [label],
            orderingKey: Uniqueness.orderingKey(for: BodyDigest(high: UInt64(digest, radix: 16) ?? 0, low: 0)))
        spec.unique = Uniqueness(key: label.value, onRepeat: .keep, until: .end)
        spec.submittedBy = submittedBy
        return spec
    }

    /// Encodes the number of moved messages, as the task's checkpoint and result.
    static func progress(moved: Int) -> [UInt8] { SQSValue(["moved": .number(moved)]).json }

    static func movedCount(in progress: [UInt8]) -> Int {
        JSONPullParser.rawValue(atPath: ["moved"], in: progress).flatMap { Int(String(decoding: $0, as: UTF8.self)) }
            ?? 0
    }
}

extension Limits {
    /// The highest rate of a move, in messages per second.
    static let sqsMoveRate = 500
}
