import ApusPrimitives
import ApusService

/// The record of requests to pause and resume queues, and of the responses. Any client may pause or resume any queue.
///
/// A queue is certainly paused from the confirmation of a pause until the next request to resume it. This holds only if
/// every earlier resume request had a response before the pause was requested, because an unconfirmed request may still
/// be applied for a while.
///
/// `@unchecked`: used only on the simulation thread.
final class SubmittedPauses: @unchecked Sendable {
    private struct Request {
        let isPaused: Bool
        let requestedAt: Instant
        var respondedAt: Instant?
        /// Whether the request was either applied or definitely rejected.
        var isSettled = false
        var isDone = false
    }

    /// The requests for each queue, in the order in which they were sent.
    private var requests: [String: [Request]] = [:]
    /// Called with the queue's name when a response confirms that the queue is paused, and no pending request could
    /// resume it.
    var observer: ((String) -> Void)?

    /// Records a request to pause or resume a queue.
    /// - Returns: The index to pass to `recordResponse`.
    func recordRequest(forQueue queue: String, isPaused: Bool, at now: Instant) -> Int {
        requests[queue, default: []].append(Request(isPaused: isPaused, requestedAt: now))
        return (requests[queue]?.count ?? 1) - 1
    }

    func recordResponse(forQueue queue: String, requestIndex index: Int, outcome: SettingsOutcome?, at now: Instant) {
        requests[queue]?[index].respondedAt = now
        switch outcome {
        case .applied:
            requests[queue]?[index].isSettled = true
            requests[queue]?[index].isDone = true
        case .rejected, .unavailable: requests[queue]?[index].isSettled = true
        case .unconfirmed, nil: break
        }
        if outcome != nil, requests[queue]?[index].isPaused == true,
            confirmedPauseRequest(forQueue: queue)?.respondedAt == now
        {
            observer?(queue)
        }
    }

    /// Returns the time since which the queue has certainly been paused, or nil if the queue may be running.
    func confirmedPauseTime(ofQueue queue: String) -> Instant? { confirmedPauseRequest(forQueue: queue)?.respondedAt }

    private func confirmedPauseRequest(forQueue queue: String) -> Request? {
        guard let all = requests[queue] else { return nil }
        var begin = Instant.zero
        for end in all where !end.isPaused {
            guard let respondedAt = end.respondedAt else { return nil }
            begin = max(begin, end.isSettled ? respondedAt : respondedAt + Submissions.unconfirmedChangeWindow)
        }
        return all.filter { $0.isPaused && $0.isDone && $0.requestedAt >= begin }
            .min { ($0.respondedAt ?? .zero) < ($1.respondedAt ?? .zero) }
    }
}
