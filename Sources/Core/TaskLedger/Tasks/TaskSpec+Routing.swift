import ApusPrimitives

/// The reserved keys that keep related tasks in one ledger: the messages of a FIFO queue, and the tasks that share a
/// limit per key.
extension TaskSpec {
    /// Makes the task a message of a FIFO queue. The messages of one group run one at a time, in order. The task's
    /// idempotency key is unique within the whole queue. Set `queue` first.
    public mutating func joinFIFOGroup(_ group: String) {
        fairnessKey = group
        orderingKey = fifoKeyPrefix + group
    }

    public var isFIFOMessage: Bool { orderingKey.map(Self.isFIFOKey) ?? false }

    /// The ordering key to show to users. For a FIFO message, this is the message group.
    public var displayedOrderingKey: String? { isFIFOMessage ? fairnessKey : keyClaim?.orderingKey ?? orderingKey }

    /// The deduplication settings to show to users, wherever the task is stored.
    public var displayedUnique: Uniqueness? { unique ?? keyClaim?.unique }

    public static func isFIFOKey(_ key: String) -> Bool {
        key.utf8.first == 0 && key.utf8.starts(with: KeyShard.fifoPrefix.utf8)
    }

    var fifoKeyPrefix: String { KeyShard.fifoPrefix + queue + "\u{0}" }

    /// The key to which the queue's limits per key apply, if it has any.
    public var limitedKey: LimitedKey? { fairnessKey.map { LimitedKey(queue: queue, name: $0) } }
}
