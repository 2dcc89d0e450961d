import ApusPrimitives
import DequeModule

/// The callbacks that wait for a commit, by request number. Each is called once, with whether the request was
/// committed.
///
/// This type is a class because a callback may register another waiter while it runs.
final class CommitWaiters {
    private var waiting: [UInt64: (Bool) -> Void] = [:]  // Bound: one entry per request that waits for a commit.
    private var deadlines: Deque<(request: UInt64, at: Instant)> = []
    private var lastRequest: UInt64 = 0

    var isEmpty: Bool { waiting.isEmpty }

    /// Returns a new number for a request that is about to append ledger entries.
    func nextRequestNumber() -> UInt64 {
        lastRequest += 1
        return lastRequest
    }

    /// Registers a callback for a request.
    ///
    /// - Parameter deadline: Must not be earlier than the deadline of any previous call.
    func wait(for request: UInt64, until deadline: Instant, _ done: @escaping (Bool) -> Void) {
        waiting[request] = done
        deadlines.append((request, deadline))
    }

    func complete(_ request: UInt64, isCommitted: Bool) { waiting.removeValue(forKey: request)?(isCommitted) }

    /// Fails the requests whose deadline has passed, so that their clients can retry. Without a quorum, or while the
    /// disk hangs, nothing commits.
    func failExpired(at now: Instant) {
        while let first = deadlines.first, waiting[first.request] == nil || first.at <= now {
            deadlines.removeFirst()
            complete(first.request, isCommitted: false)
        }
    }

    func failAll() { for request in waiting.keys.sorted() { complete(request, isCommitted: false) } }
}
