import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// How the work of a lost node went on: its takeovers together.
struct Rescue: Equatable {
    /// The lost one.
    var node: String
    var heirs: [String]
    var at: Timestamp
    var recovered: UInt64
    /// From when the node was last heard until the first of its tasks began elsewhere. Nil: none has, or nobody knows.
    var pause: Double?

    /// For so long it is news.
    private static let interest = 86_400.0
    /// Takeovers of one loss lie closer together, in milliseconds.
    private static let spread: Int64 = 10_000

    /// Of the last node that was lost. Nil: none was lately.
    static func last(of takeovers: [TakeoverDocument], at now: Date) -> Rescue? {
        guard let last = takeovers.max(by: { $0.at.milliseconds < $1.at.milliseconds }),
            now.timeIntervalSince1970 - Double(last.at.milliseconds) / 1000 < interest
        else { return nil }
        let all = takeovers.filter { $0.from == last.from && last.at.milliseconds - $0.at.milliseconds < spread }
        // The clock of each new owner tells both of its times: those of two are not compared.
        let pauses = all.compactMap { takeover -> Double? in
            guard let heard = takeover.lastHeard, let start = takeover.firstStart else { return nil }
            return Double(max(0, start.milliseconds - heard.milliseconds)) / 1000
        }
        return Rescue(
            node: last.from, heirs: Set(all.map(\.to)).sorted(), at: last.at,
            recovered: all.reduce(0) { $0 &+ $1.recovered }, pause: pauses.min())
    }

    func text(at now: Date) -> String {
        let ago = age(now.timeIntervalSince1970 - Double(at.milliseconds) / 1000)
        guard recovered > 0 else { return "\(node) failed \(ago) ago with no unfinished tasks" }
        let resumed = pause.map { ", work resumed after \(span($0))" } ?? ""
        return
            "\(node) failed \(ago) ago: \(counted(recovered, "task")) moved to \(heirs.joined(separator: " and "))\(resumed)"
    }
}
