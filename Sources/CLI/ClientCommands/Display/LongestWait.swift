import ApusAPIReports

/// The ready task of a cluster that has been waiting the longest.
struct LongestWait: Equatable {
    var queue: String
    var seconds: Double
    /// True if the task's queue is paused. A task in a paused queue is chosen only if no unpaused queue has a ready
    /// task.
    var isPaused: Bool

    /// Finds the longest wait among the queues. Returns nil if no task is ready.
    init?(_ queues: [QueueDocument]) {
        let waiting = queues.filter { $0.oldestAgeSeconds != nil }
        let active = waiting.filter { !$0.settings.isPaused }
        guard
            let first = (active.isEmpty ? waiting : active).max(by: {
                ($0.oldestAgeSeconds ?? 0, $1.name) < ($1.oldestAgeSeconds ?? 0, $0.name)
            })
        else { return nil }
        queue = first.displayName
        seconds = first.oldestAgeSeconds ?? 0
        isPaused = active.isEmpty
    }

    /// The wait as text, such as `1.8s in queue mail`.
    var text: String {
        "\(formatSeconds(seconds)) in queue \(truncateText(queue, to: 24))\(isPaused ? " (paused)" : "")"
    }
}
