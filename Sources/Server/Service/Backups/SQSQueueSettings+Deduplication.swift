import ApusDigests
public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// Derives the idempotency keys of FIFO messages. They depend on the queue's generation, so that a queue does not inherit
/// the deduplication IDs of a deleted queue with the same name.
extension SQSQueueSettings {
    public static let deduplicationScopeAttribute = "DeduplicationScope"

    /// Returns a hash of `text` and the queue's secret generation, in hexadecimal digits.
    public func keyedDigest(of text: String, bytes: Int) -> String {
        Hex.encode(SHA256.digest(of: Array((String(generation) + " " + text).utf8)).prefix(bytes))
    }

    public func idempotencyKey(forDeduplicationID id: String, group: String?) -> String {
        let scope = attributes[Self.deduplicationScopeAttribute] == "messageGroup" ? group ?? "" : ""
        return keyedDigest(of: "deduplicate \(scope) \(id)", bytes: 16)
    }
}

extension ClusterSettings {
    /// Returns the idempotency key that a restored FIFO message needs so that it deduplicates its producer's repeats. Nil
    /// if it already has that key, is not a message that a producer has sent, or was sent to an earlier queue of that name.
    public func newIdempotencyKey(forRestoredMessage record: TaskRecord) -> String? {
        let spec = record.spec
        // A restore gives the queue the creation time that it has in the backup.
        guard spec.isFIFOMessage, let old = spec.idempotency?.key, let queue = queueSettings(named: spec.queue).sqs,
            record.id.createdAt >= queue.createdAt,
            JSONPullParser.rawValue(atPath: ["origin"], in: spec.payload) == nil,
            let json = JSONPullParser.rawValue(atPath: ["deduplication_id"], in: spec.payload),
            spec.idempotency?.window == UInt64(Limits.sqsDeduplicationSeconds) * 1000
        else { return nil }
        var parser = JSONPullParser(Array(json))
        // Dropped: the error for a value that is not a string, which no SQS client can have sent.
        let key = (try? parser.readString()).map {
            queue.idempotencyKey(forDeduplicationID: $0, group: spec.fairnessKey)
        }
        return key == old ? nil : key
    }
}

extension Limits {
    public static let sqsDeduplicationSeconds = 300
}
