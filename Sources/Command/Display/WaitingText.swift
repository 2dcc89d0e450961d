import ApusAPIModel
import ApusAPIReports
import ApusPrimitives

/// Tasks by why they wait, in the words that the dashboard has, too.
enum WaitingText {
    /// `300 paused (images), 56 retrying`, the most first; nil: nothing waits.
    ///
    /// - Parameter queues: the one that has all of a reason is named.
    static func of(_ counts: [String: UInt64], in queues: [QueueDocument] = []) -> String? {
        let reasons = WaitReason.allCases.map { ($0, counts[$0.name] ?? 0) }.filter { $0.1 > 0 }
        let parts = reasons.sorted { ($1.1, $0.0) < ($0.1, $1.0) }.map { reason, count in
            let having = queues.filter { $0.waiting?[reason.name] ?? 0 > 0 }
            let place = having.count == 1 && queues.count > 1 ? " (\(clipped(having[0].name, 24)))" : ""
            return reason == .others || reason >= .unserved || reason == .breaker
                ? "\(count): \(reason.words)\(place)" : "\(count) \(reason.words)\(place)"
        }
        return parts.isEmpty ? nil : parts.joined(separator: ", ")
    }

    /// `5000 accepted = 368 waiting + 12 running + 4620 completed`
    static func sum(_ sums: TaskSumsDocument) -> String {
        let rare = [("failed", sums.failed), ("cancelled", sums.cancelled), ("expired", sums.expired)]
        let parts =
            [("waiting", sums.waiting), ("running", sums.running), ("completed", sums.completed)]
            + rare.filter { $0.1 > 0 }
        return "\(sums.accepted) accepted = " + parts.map { "\($0.1) \($0.0)" }.joined(separator: " + ")
            + (sums.isWhole ? "" : ", without those whose owner does not answer")
    }
}
