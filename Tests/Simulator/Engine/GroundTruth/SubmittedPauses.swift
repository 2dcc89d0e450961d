import ApusPrimitives
import ApusService

/// What clients have asked of the pauses of queues, and what they were told: any of them may pause a queue, or resume it.
///
/// That a queue is paused is certain from when that was answered until somebody asks for its end, if every earlier wish for its
/// end was answered before: what was not answered may still be done, for a while.
///
/// `@unchecked`: only touched by the world's thread.
final class SubmittedPauses: @unchecked Sendable {
    private struct Request {
        let isPaused: Bool
        let requestedAt: Instant
        var respondedAt: Instant?
        /// It has been made, or never will be.
        var isSettled = false
        var isDone = false
    }

    /// By queue, in the order in which they were asked for.
    private var requests: [String: [Request]] = [:]
    /// Called when it is answered that a queue is paused.
    var observer: ((String) -> Void)?

    /// - Returns: what to call the wish when it is answered.
    func recordRequest(_ queue: String, isPaused: Bool, at now: Instant) -> Int {
        requests[queue, default: []].append(Request(isPaused: isPaused, requestedAt: now))
        return (requests[queue]?.count ?? 1) - 1
    }

    func recordResponse(_ queue: String, _ index: Int, _ outcome: SettingsOutcome?, at now: Instant) {
        requests[queue]?[index].respondedAt = now
        switch outcome {
        case .applied:
            requests[queue]?[index].isSettled = true
            requests[queue]?[index].isDone = true
        case .rejected, .unavailable: requests[queue]?[index].isSettled = true
        case .unconfirmed, nil: break
        }
        if outcome != nil, requests[queue]?[index].isPaused == true, confirmedPause(queue)?.respondedAt == now {
            observer?(queue)
        }
    }

    /// Since when it is certain that the queue is paused; nil: it is not, or is not certain.
    func pausedSince(_ queue: String) -> Instant? { confirmedPause(queue)?.respondedAt }

    private func confirmedPause(_ queue: String) -> Request? {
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
