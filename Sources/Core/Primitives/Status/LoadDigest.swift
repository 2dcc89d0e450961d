/// A 16-byte summary of a node's load, sent with every gossip message and every work-stealing exchange.
public struct LoadDigest: Hashable, Sendable {
    /// The number of tasks that this node owns and that could start now.
    public var ready: UInt32
    /// The number of tasks in this node's ledgers that have no outcome yet.
    public var unfinished: UInt32
    /// The priority of the task that would start next, or 0 if no task is ready.
    public var headPriority: UInt8
    /// Whether the node has stopped accepting work and is handing over its tasks.
    public var isDraining: Bool
    /// The number of free execution slots.
    public var freeSlots: UInt16
    /// How long the oldest ready task has been waiting, in tenths of a second.
    public var oldestAge: UInt32

    public init(
        ready: UInt32 = 0, unfinished: UInt32 = 0, headPriority: UInt8 = 0, isDraining: Bool = false,
        freeSlots: UInt16 = 0,
        oldestAge: UInt32 = 0
    ) {
        self.ready = ready
        self.unfinished = unfinished
        self.headPriority = headPriority
        self.isDraining = isDraining
        self.freeSlots = freeSlots
        self.oldestAge = oldestAge
    }
}
