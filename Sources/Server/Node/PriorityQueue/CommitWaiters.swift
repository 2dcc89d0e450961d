import ApusPrimitives
import DequeModule

/// The callbacks that wait for a commit, by request number. Each callback is called once, with true if its request was
/// committed.
///
/// This type is a class because a callback may register another waiter while it runs.
final class CommitWaiters {
    /// Bound: at most one entry per request that waits for a commit.
    private var waiting: [UInt64: (Bool) -> Void] = [:]
    private var deadlines: Deque<(request: UInt64, at: Instant)> = []
    private(set) var lastRequest: UInt64 = 0

    var isEmpty: Bool { waiting.isEmpty }

    func hasWaiter(upToRequest requestNumber: UInt64) -> Bool { waiting.keys.contains { $0 <= requestNumber } }

    /// Returns a new number for a request that is about to append ledger entries.
    func nextRequestNumber() -> UInt64 {
        lastRequest += 1
        return lastRequest
    }

    /// Registers a callback for a request.
    ///
    /// - Parameter deadline: Must not be earlier than the deadline of any previous call.
    func addWaiter(forRequest requestNumber: UInt64, deadline: Instant, completion: @escaping (Bool) -> Void) {
        waiting[requestNumber] = completion
        deadlines.append((requestNumber, deadline))
    }

    func completeRequest(_ requestNumber: UInt64, isCommitted: Bool) {
        waiting.removeValue(forKey: requestNumber)?(isCommitted)
    }

    /// Fails the requests whose deadline has passed, so that their clients can retry. Requests could otherwise wait
    /// forever while there is no quorum or the disk hangs.
    func failExpiredRequests(at now: Instant) {
        while let first = deadlines.first, waiting[first.request] == nil || first.at <= now {
            deadlines.removeFirst()
            completeRequest(first.request, isCommitted: false)
        }
    }

    func failAll() {
        for requestNumber in waiting.keys.indexSorted() { completeRequest(requestNumber, isCommitted: false) }
    }
}
