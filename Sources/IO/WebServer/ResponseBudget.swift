import ApusPrimitives

/// Bounds the total memory used by responses that clients have not read yet.
///
/// A route reserves memory before it builds a large response, and waits in a FIFO queue until enough is available.
/// Responses built without a reservation also count toward the limit, and delay the waiters.
struct ResponseBudget {
    typealias Grant = (_ isGranted: Bool) -> Void

    private struct Waiter {
        let bytes: Int
        let until: Instant
        let grant: Grant
    }

    let limit: Int
    private(set) var usedBytes = 0
    private var waiters: [Waiter] = []

    init(limit: Int) { self.limit = limit }

    /// Whether reservations are waiting or usage exceeds the limit. While this is true, the server disconnects clients
    /// that have stopped reading their responses.
    var isUnderPressure: Bool { !waiters.isEmpty || usedBytes > limit }

    mutating func requestReservation(for bytes: Int, until: Instant, _ grant: @escaping Grant) {
        waiters.append(Waiter(bytes: bytes, until: until, grant: grant))
    }

    /// Adds `bytes` to the usage. A negative value releases memory.
    mutating func adjustUsedBytes(by bytes: Int) { usedBytes += bytes }

    /// Removes and returns the waiting reservations that are granted or have timed out. A reservation larger than the
    /// whole limit is granted once no memory is in use.
    mutating func takeGrantedOrExpiredWaiters(at now: Instant) -> [(grant: Grant, isGranted: Bool)] {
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
