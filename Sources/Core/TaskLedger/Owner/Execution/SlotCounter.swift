import ApusPrimitives

/// The owner's count of this node's execution slots. See `TaskOwner+LocalStart.swift`.
struct SlotCounter: Sendable {
    private let count: Int
    /// The number of slots that are neither running a task nor reserved.
    private(set) var free: Int
    /// The number of slots that are reserved for a task whose lease is not committed yet.
    private(set) var reserved = 0
    /// The task that runs in isolation, and blocks all slots until its attempt ends.
    var isolatedTask: TaskID?

    init(count: Int) {
        self.count = count
        free = count
    }

    var areAllFree: Bool { free >= count }

    /// Updates the free count from the pool's number of idle slots. The pool counts reserved slots as idle.
    mutating func setIdleCount(_ idle: Int) { free = max(0, idle - reserved) }

    mutating func occupySlot(isReserved: Bool) {
        invariant(free > 0, "a task starts only in a free slot")
        free -= 1
        if isReserved { reserved += 1 }
    }

    /// Ends a reservation, because the lease was committed or never will be.
    mutating func endReservation() {
        invariant(reserved > 0, "each slot reservation ends once")
        reserved -= 1
    }

    mutating func endIsolation(of id: TaskID) { if isolatedTask == id { isolatedTask = nil } }
}
