import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// How the work of a lost node went on: its takeovers together.
struct FailoverSummary: Equatable {
    /// The lost one.
    var node: String
    var successors: [String]
    var at: Timestamp
    var recovered: UInt64
    /// From when the node was last heard until the first of its tasks began elsewhere. Nil: none has, or nobody knows.
    var downtimeSeconds: Double?

    /// For so long it is news.
    private static let maxAgeSeconds = 86_400.0
    /// Takeovers of one loss lie closer together, in milliseconds.
    private static let groupingWindowMilliseconds: Int64 = 10_000

    /// Of the last node that was lost. Nil: none was lately.
    static func latest(of failovers: [FailoverDocument], at now: Date) -> FailoverSummary? {
        guard let last = failovers.max(by: { $0.at.milliseconds < $1.at.milliseconds }),
            now.timeIntervalSince1970 - Double(last.at.milliseconds) / 1000 < maxAgeSeconds
        else { return nil }
        let related = failovers.filter {
            $0.from == last.from && last.at.milliseconds - $0.at.milliseconds < groupingWindowMilliseconds
        }
        // The clock of each new owner tells both of its times: those of two are not compared.
        let downtimes = related.compactMap { failover -> Double? in
            guard let lastSeen = failover.lastHeard, let start = failover.firstStart else { return nil }
            return Double(max(0, start.milliseconds - lastSeen.milliseconds)) / 1000
        }
        return FailoverSummary(
            node: last.from, successors: Set(related.map(\.to)).sorted(), at: last.at,
            recovered: related.reduce(0) { $0 &+ $1.recovered }, downtimeSeconds: downtimes.min())
    }

    func text(at now: Date) -> String {
        let ago = formatAge(now.timeIntervalSince1970 - Double(at.milliseconds) / 1000)
        guard recovered > 0 else { return "\(node) failed \(ago) ago with no unfinished tasks" }
        let resumed = downtimeSeconds.map { ", work resumed after \(formatSeconds($0))" } ?? ""
        return
            "\(node) failed \(ago) ago: \(pluralize(recovered, "task")) moved to \(successors.joined(separator: " and "))\(resumed)"
    }
}
