import ApusPrimitives
import DequeModule

/// Who waits for a commit, by the number of a request. Each is told once: whether it is committed.
///
/// A class, since who is told may wait anew from within that call.
final class CommitWaiters {
    private var waiting: [UInt64: (Bool) -> Void] = [:]  // Bound: requests that wait for a commit.
    private var deadlines: Deque<(request: UInt64, at: Instant)> = []
    private var lastRequest: UInt64 = 0

    var isEmpty: Bool { waiting.isEmpty }

    /// A number for what is about to be appended to ledgers.
    func nextRequestNumber() -> UInt64 {
        lastRequest += 1
        return lastRequest
    }

    /// - Parameter deadline: not before that of an earlier call.
    func wait(for request: UInt64, until deadline: Instant, _ done: @escaping (Bool) -> Void) {
        waiting[request] = done
        deadlines.append((request, deadline))
    }

    func complete(_ request: UInt64, isCommitted: Bool) { waiting.removeValue(forKey: request)?(isCommitted) }

    /// Without a majority, or while the disk hangs, nothing is committed: a client that waits is told, and may ask again later.
    func failExpired(at now: Instant) {
        while let first = deadlines.first, waiting[first.request] == nil || first.at <= now {
            deadlines.removeFirst()
            complete(first.request, isCommitted: false)
        }
    }

    func failAll() { for request in waiting.keys.sorted() { complete(request, isCommitted: false) } }
}
