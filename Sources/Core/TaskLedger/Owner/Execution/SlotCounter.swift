import ApusPrimitives

/// The owner's count of this node's execution slots. See `TaskOwner.startReadyTasks`.
struct SlotCounter: Sendable {
    private let count: Int
    /// The number of slots that are neither running a task nor reserved.
    private(set) var free: Int
    /// The number of slots that are reserved for a task whose lease is not committed yet.
    private(set) var reserved = 0
    /// The task that is running alone on this node and blocks all slots, because it is suspected of crashing nodes. Nil
    /// if there is none.
    var isolatedTask: TaskID?

    init(count: Int) {
        self.count = count
        free = count
    }

    var areAllFree: Bool { free >= count }

    /// Recomputes `free` from the number of idle slots that the slot pool reports. Subtracts the reserved slots, which
    /// the pool counts as idle.
    mutating func updateFreeCount(idleSlots idle: Int) { free = max(0, idle - reserved) }

    mutating func occupySlot(isReserved: Bool) {
        invariant(free > 0, "a task starts only in a free slot")
        free -= 1
        if isReserved { reserved += 1 }
    }

    /// Ends one slot reservation, after the task's lease was committed or can no longer be committed.
    mutating func endReservation() {
        invariant(reserved > 0, "each slot reservation ends once")
        reserved -= 1
    }

    mutating func endIsolation(of id: TaskID) { if isolatedTask == id { isolatedTask = nil } }
}
