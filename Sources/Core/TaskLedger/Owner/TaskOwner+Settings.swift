import ApusPrimitives

extension TaskOwner {
    public struct Settings: Sendable {
        public var slots: Int
        /// The number of unfinished tasks at which submissions are rejected.
        public var maxQueued: Int
        /// The approximate bytes of unfinished tasks at which submissions are rejected.
        public var maxQueuedBytes: Int
        /// Whether outcomes are written to a Redis registry, which lets the ledger evict them early.
        public var hasRegistry: Bool
        /// The approximate bytes of one ledger's idempotency keys at which tasks with new keys are rejected.
        public var maxKeyBytes: Int
        public var retention = Retention()
        /// The maximum number of tasks that a long-running operation processes at a time, so that the event loop stays
        /// responsive.
        public var tasksPerSlice = Limits.tasksPerSlice
        /// The task types that this node can run. Nil means all.
        public var taskTypes: Set<String>?  // Bound: one entry per handler.
        /// The queues whose tasks this node runs. Empty means all.
        public var queues: [String] = []

        public init(slots: Int, maxQueued: Int = 1_000_000, maxQueuedBytes: Int = 1 << 30, hasRegistry: Bool = true) {
            self.slots = slots
            self.maxQueued = maxQueued
            self.maxQueuedBytes = maxQueuedBytes
            maxKeyBytes = Limits.maxIdempotencyKeyBytes(forQueuedBytes: maxQueuedBytes)
            self.hasRegistry = hasRegistry
        }
    }
}
