import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Tracks the recent failovers in which this node became the owner of a ledger, and their progress. Also tracks the
/// ledgers that the cluster recently declared lost.
final class FailoverHistory {
    private let node: NodeContext
    private var all: [Failover] = []
    /// Whether some failover has recovered tasks but has not started any of them yet.
    private(set) var awaitsFirstStart = false
    /// Recently lost ledgers, each with the deadline until which a surviving replica may still turn up.
    private var recentLosses: [LedgerID: Instant] = [:]  // Bound: at most `Limits.lostLedgers` entries.
    /// When a view last gave one of this node's ledgers to another node.
    private var lastHandover: Instant?

    init(_ node: NodeContext) { self.node = node }

    /// Records that this node took over a ledger from `previousOwner`.
    func recordFailover(_ record: TaskOwner.FailoverRecord, from previousOwner: NodeName, in view: View) {
        func wallClockTime(of instant: Instant) -> Timestamp {
            Timestamp(milliseconds: node.timestamp.milliseconds - (node.now - instant).milliseconds)
        }
        node.history.onLoop { $0.addFailoverAnnotation(from: previousOwner, inView: view.number) }
        node.meters.onLoop.failovers += 1
        node.meters.onLoop.recovered += UInt64(record.recovered)
        let member = node.membership.onLoop { $0.members.last { $0.id.name == previousOwner } }
        // A node that shuts down gracefully hands its ledgers over. That is not a failover, so it is not reported as
        // one.
        guard view.member(previousOwner)?.isDraining != true, member?.state != .left else { return }
        add(
            Failover(
                ledger: record.ledger, term: record.term, from: previousOwner, to: node.name, at: node.timestamp,
                recovered: UInt64(record.recovered),
                progress: Failover.Progress(
                    // The time at which the connection to the previous owner was lost also counts as a sign of life.
                    // The kernel closes the connections of a killed process, so the process was alive until that
                    // moment.
                    lastContact: [member?.reportedAt, node.links.lastLinkLossTime(to: previousOwner)].compactMap(\.self)
                        .max()
                        .map(wallClockTime),
                    detectedAt: member.flatMap { $0.state.isLiving ? nil : wallClockTime(of: $0.since) },
                    interrupted: UInt64(record.interruptedAttempts))))
    }

    private func add(_ failover: Failover) {
        all.append(failover)
        all.removeFirst(max(0, all.count - Limits.rememberedFailovers))
        awaitsFirstStart = true
    }

    /// Records the time of the first task start after a failover for each of these ledgers.
    func recordTaskStarts(in ledgers: some Sequence<LedgerID>, at now: Timestamp) {
        guard awaitsFirstStart else { return }
        let ledgers = Set(ledgers)
        for index in all.indices where all[index].progress?.firstStart == nil && ledgers.contains(all[index].ledger) {
            all[index].progress?.firstStart = now
        }
        awaitsFirstStart = all.contains { $0.recovered > 0 && $0.progress?.firstStart == nil }
    }

    /// Returns the failovers with their current number of unfinished tasks.
    ///
    /// - Parameter unfinishedCount: returns the number of unfinished tasks in a ledger, or nil if this node does not
    ///   own the ledger in that term.
    func failoverReports(unfinishedCount: (LedgerID, Term) -> Int?) -> [Failover] {
        all.map { failover in
            var failover = failover
            failover.progress?.remaining = UInt64(unfinishedCount(failover.ledger, failover.term) ?? 0)
            return failover
        }
    }

    func recordHandovers(in view: View, after previousView: View?) {
        let owned = previousView?.ledgers.filter { $0.primary.name == node.name } ?? []
        if owned.contains(where: { view.ledger($0.id)?.primary.name ?? node.name != node.name }) {
            lastHandover = node.now
        }
    }

    var hasRecentlyHandedOverLedger: Bool { lastHandover.map { node.now - $0 < Limits.lostLedgerGrace } ?? false }

    // MARK: Lost ledgers

    /// Records the ledgers that `view` declares lost and `previousView` did not. Losses from before this process
    /// started are not added to the lost-ledgers metric.
    func recordLostLedgers(in view: View, after previousView: View?) {
        if let previousView {
            node.meters.onLoop.lostLedgers += UInt64(view.losses.count { !previousView.losses.contains($0) })
        }
        recentLosses = recentLosses.filter { ledger, _ in view.losses.contains { $0.ledger == ledger } }
        for loss in view.losses where previousView?.losses.contains(loss) != true {
            recentLosses[loss.ledger] = node.now + Limits.lostLedgerGrace
        }
    }

    /// Returns whether the task belongs to a ledger that was declared lost only recently. A surviving replica may still
    /// recover such a task, so reporting "not found" could be wrong.
    func isTaskInRecentlyLostLedger(_ task: TaskID) -> Bool {
        recentLosses.contains { TaskID.tag(of: $0.key) == task.ledgerTag && node.now < $0.value }
    }
}

extension Limits {
    /// The grace period after a ledger is declared lost. During this period, a surviving replica may still appear and
    /// recover the ledger's tasks.
    static let lostLedgerGrace = Duration.seconds(15)
}
