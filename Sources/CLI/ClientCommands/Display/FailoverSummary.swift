import ApusAPIReports
import ApusPrimitives
import Foundation

/// A summary of the failovers caused by the failure of one node.
struct FailoverSummary: Equatable {
    /// The name of the failed node.
    var node: String
    var successors: [String]
    var at: Timestamp
    var recovered: UInt64
    /// The number of attempts that were running on the failed node.
    var interrupted: UInt64
    /// Seconds from when the node was last seen until the first of its tasks started elsewhere. Nil if none has started
    /// or the times are unknown.
    var downtimeSeconds: Double?

    /// A failover older than this is no longer shown.
    private static let maxAgeSeconds = 86_400.0
    /// Failovers from the same node within this window count as one failure.
    private static let groupingWindowMilliseconds: Int64 = 10_000

    private static let maxCount = 3

    /// Summarizes the most recent node failures of the last day, newest first.
    static func recent(of failovers: [FailoverDocument], at now: Date) -> [FailoverSummary] {
        var remaining = failovers.filter {
            now.timeIntervalSince1970 - Double($0.at.milliseconds) / 1000 < maxAgeSeconds
        }
        var summaries: [FailoverSummary] = []
        while summaries.count < maxCount, let last = remaining.max(by: { $0.at < $1.at }) {
            let start = remaining.partition {
                $0.from == last.from && last.at.milliseconds - $0.at.milliseconds < groupingWindowMilliseconds
            }
            summaries.append(summary(of: remaining[start...], endingWith: last))
            remaining.removeSubrange(start...)
        }
        return summaries
    }

    private static func summary(of related: ArraySlice<FailoverDocument>, endingWith last: FailoverDocument)
        -> FailoverSummary
    {
        // The node that took over the tasks records both `lastHeard` and `firstStart`, so clock differences between
        // nodes do not affect the downtime.
        let downtimes = related.compactMap { failover -> Double? in
            guard let lastSeen = failover.lastHeard, let start = failover.firstStart else { return nil }
            return Double(max(0, start.milliseconds - lastSeen.milliseconds)) / 1000
        }
        return FailoverSummary(
            node: last.from, successors: Set(related.filter { $0.recovered > 0 }.map(\.to)).sorted(), at: last.at,
            recovered: related.reduce(0) { $0 &+ $1.recovered },
            interrupted: related.reduce(0) { $0 &+ ($1.wasRunning ?? 0) }, downtimeSeconds: downtimes.min())
    }

    func displayText(at now: Date) -> String {
        let ago = formatAge(seconds: now.timeIntervalSince1970 - Double(at.milliseconds) / 1000)
        guard recovered > 0 else { return "\(node) failed \(ago) ago with no unfinished tasks" }
        let interruptions = interrupted > 0 ? " (\(interrupted) interrupted)" : ""
        let resumed = downtimeSeconds.map { ", work resumed after \(formatSeconds($0))" } ?? ""
        return
            "\(node) failed \(ago) ago: \(pluralize(recovered, "task")) moved to \(successors.joined(separator: " and "))\(interruptions)\(resumed)"
    }
}
