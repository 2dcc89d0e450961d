public import ApusPrimitives
import DequeModule

/// Queues the steal requests that this node (the victim) has received from other nodes (thieves), and computes how many
/// tasks each thief gets.
///
/// Requests are served in arrival order. With r ready tasks and t waiting thieves, a thief gets at most r / (t + 1)
/// tasks and at least one, so that the victim and all thieves end up with about the same number. A thief's new request
/// replaces its earlier one, and a request expires after `Limits.stealRequestTimeout`.
///
/// To fill a thief's share, this node grants every second task of its sorted backlog.
public struct StealRequestQueue: Sendable {
    public struct Request: Hashable, Sendable {
        public var thief: NodeID
        public var wanted: Int
        public var minimumPriority: UInt8
        public var expiresAt: Instant
    }

    private var requests: Deque<Request> = []

    public init() {}

    public var isEmpty: Bool { requests.isEmpty }
    /// The total number of tasks that the waiting thieves have requested.
    public var wanted: Int { requests.reduce(0) { $0 + $1.wanted } }

    public mutating func enqueueRequest(from thief: NodeID, taskCount: Int, minimumPriority: UInt8, at now: Instant) {
        let request = Request(
            thief: thief, wanted: min(taskCount, Limits.stolenTasks), minimumPriority: minimumPriority,
            expiresAt: now + Limits.stealRequestTimeout)
        if let index = requests.firstIndex(where: { $0.thief == thief }) {
            if taskCount > 0 { requests[index] = request } else { requests.remove(at: index) }
        } else if taskCount > 0, requests.count < Limits.members {
            requests.append(request)
        }
    }

    /// Requeues a request that could not be served, with its original expiry time.
    public mutating func requeue(_ request: Request) {
        if !requests.contains(where: { $0.thief == request.thief }) { requests.append(request) }
    }

    public mutating func removeRequest(from thief: NodeID) { requests.removeAll { $0.thief == thief } }

    /// Returns the next steal request to serve, and the maximum number of tasks to grant to its thief. Returns nil if
    /// no thief is waiting or no task is ready.
    public mutating func nextRequest(readyTaskCount: Int, at now: Instant) -> (request: Request, limit: Int)? {
        while let first = requests.first, first.expiresAt <= now { requests.removeFirst() }
        guard readyTaskCount > 0, let first = requests.first else { return nil }
        return (first, min(first.wanted, max(1, readyTaskCount / (requests.count + 1))))
    }

    /// Removes the first request after its thief was granted `count` tasks.
    ///
    /// If this node still has ready tasks, the thief has received its share, and sends a new request when it needs
    /// more. Otherwise the unfilled part of the request moves to the end of the queue.
    public mutating func recordGrant(taskCount count: Int, remainingReadyTasks: Int) {
        guard var first = requests.popFirst() else { return }
        first.wanted -= count
        if remainingReadyTasks == 0, first.wanted > 0 { requests.append(first) }
    }
}
