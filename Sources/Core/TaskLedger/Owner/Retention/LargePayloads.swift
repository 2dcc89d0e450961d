import ApusPrimitives
import DequeModule

/// The evictable completed tasks that have a large payload, oldest first.
///
/// Each replica stores such a payload, and the Redis registry holds it once more. Lookups can use the copy in
/// Redis, so a ledger keeps only the newest of these tasks (`Retention.largePayloadBytes`).
struct LargePayloads: Sendable {
    /// May contain tasks that were already evicted for another reason.
    private var tasks: Deque<(id: TaskID, bytes: Int)> = []
    private var totalBytes = 0

    /// Adds the task if it qualifies. A workflow lists its steps from the ledger, so those are never evicted early.
    mutating func addIfLarge(_ record: TaskRecord) {
        let bytes = record.spec.payloadByteCount
        guard bytes >= Limits.largePayloadBytes, record.status == .completed, record.spec.workflow == nil,
            record.result?.detached == nil
        else { return }
        tasks.append((record.id, bytes))
        totalBytes += bytes
    }

    mutating func remove(_ id: TaskID) {
        if let index = tasks.firstIndex(where: { $0.id == id }) { totalBytes -= tasks.remove(at: index).bytes }
    }

    /// Returns the oldest task if the payloads exceed `limit` bytes.
    func oldest(over limit: Int) -> TaskID? { totalBytes > limit ? tasks.first?.id : nil }
}

extension Limits {
    /// The size from which a payload counts as large. See `LargePayloads`.
    static let largePayloadBytes = 16 << 10
}
