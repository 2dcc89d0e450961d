import ApusPrimitives

/// What clients have asked for and not read: it takes memory, and all of it together has a bound.
///
/// Who is about to make a large answer asks first, and waits in line until there is room. What is made without asking is counted as
/// well, and holds up those who ask.
struct ResponseBudget {
    typealias Grant = @Sendable (_ isGranted: Bool) -> Void

    private struct Waiter {
        let bytes: Int
        let until: Instant
        let grant: Grant
    }

    let limit: Int
    private(set) var usedBytes = 0
    private var waiters: [Waiter] = []

    init(limit: Int) { self.limit = limit }

    /// Whether somebody waits, or more is taken than should be: then clients that do not read have to go.
    var isUnderPressure: Bool { !waiters.isEmpty || usedBytes > limit }

    mutating func requestReservation(for bytes: Int, until: Instant, _ grant: @escaping Grant) {
        waiters.append(Waiter(bytes: bytes, until: until, grant: grant))
    }

    /// - Parameter bytes: below 0: they are given back.
    mutating func addUsage(_ bytes: Int) { usedBytes += bytes }

    /// Whom to tell now, and what. What is larger than all the room gets it alone.
    mutating func resolveWaiters(at now: Instant) -> [(grant: Grant, isGranted: Bool)] {
        var decided: [(Grant, Bool)] = []
        while let first = waiters.first {
            let isGranted = usedBytes == 0 || usedBytes + first.bytes <= limit
            guard isGranted || first.until <= now else { break }
            if isGranted { usedBytes += first.bytes }
            waiters.removeFirst()
            decided.append((first.grant, isGranted))
        }
        return decided
    }
}
