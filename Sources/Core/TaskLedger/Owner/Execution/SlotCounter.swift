import ApusPrimitives

/// The slots of this node, as its owner counts them. See `Starting`.
struct SlotCounter: Sendable {
    private let count: Int
    /// Slots that nothing runs in or waits for.
    private(set) var free: Int
    /// Slots that wait for the commit of a lease.
    private(set) var reserved = 0
    /// A task that has to be alone holds all slots until it ends.
    var isolatedTask: TaskID?

    init(count: Int) {
        self.count = count
        free = count
    }

    var areAllFree: Bool { free >= count }

    /// The pool knows nothing of reserved slots: it counts them as idle.
    mutating func setIdleCount(_ idle: Int) { free = max(0, idle - reserved) }

    mutating func occupy(isReserved: Bool) {
        free -= 1
        if isReserved { reserved += 1 }
    }

    /// The lease is committed, or never will be.
    mutating func endReservation() { reserved -= 1 }

    mutating func endIsolation(of id: TaskID) { if isolatedTask == id { isolatedTask = nil } }
}
