import ApusPrimitives

/// The reserved keys that keep related tasks in one ledger: the messages of a FIFO queue, and the tasks that share a
/// limit per key. Both need `Limits.sqsFeatureLevel`.
extension TaskSpec {
    /// Makes the task a message of a FIFO queue. The messages of one group run one at a time, in order. The task's
    /// idempotency key is unique within the whole queue. Set `queue` first.
    public mutating func joinFIFOGroup(_ group: String) {
        fairnessKey = group
        orderingKey = fifoKeyPrefix + group
    }

    public var isFIFOMessage: Bool { orderingKey.map(Self.isFIFOKey) ?? false }

    /// The ordering key to show to users. For a FIFO message, this is the message group.
    public var displayedOrderingKey: String? { isFIFOMessage ? fairnessKey : orderingKey }

    public static func isFIFOKey(_ key: String) -> Bool {
        key.utf8.first == 0 && key.utf8.starts(with: KeyShard.fifoPrefix.utf8)
    }

    var fifoKeyPrefix: String { KeyShard.fifoPrefix + queue + "\u{0}" }

    /// The queue and an FNV-1a hash of the fairness key, because the two together could exceed `Limits.keyBytes`.
    var fairnessHomeKey: String {
        let hash = (fairnessKey ?? "").utf8.reduce(0xCBF2_9CE4_8422_2325 as UInt64) {
            ($0 ^ UInt64($1)) &* 0x0000_0100_0000_01B3
        }
        return Self.reservedKeyPrefix + "limit/" + queue + "/" + String(hash, radix: 36)
    }
}
