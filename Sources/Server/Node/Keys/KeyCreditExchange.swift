import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Carries the reports and grants of limits per key between this node and the others. See `KeyLimitHome`.
///
/// An owner has one report in flight to each home, and resends it until it gets the reply. The home answers a repeat with
/// the same reply, so both take effect exactly once. Grants travel only in replies; a home that has new ones asks the owner
/// for a report. Each view starts the exchange again.
final class KeyCreditExchange {
    /// This node's reports to one home.
    private struct Channel {
        let home: NodeName
        var lastReport = KeyReport()
        var isConfirmed = true
        var hasGrants = false
        /// The earliest time for the next request.
        var blockedUntil = Instant.zero
    }

    private let node: NodeContext
    private let alarm: Alarm<Instant>
    private var viewNumber: UInt64?
    private var channels: [Channel] = []
    private var lastReplies: [NodeName: (number: UInt64, grants: [KeyGrant])] = [:]  // Bound: one entry per member.
    /// When each owner was last asked for a report that has not arrived.
    private var notifiedAt: [NodeName: Instant] = [:]  // Bound: one entry per member.

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    func stop() { alarm.cancel() }

    func install(_ view: View, on queue: isolated OwnedQueue) {
        guard view.number != viewNumber else { return }
        viewNumber = view.number
        let homes = view.shards.map { view.ledger($0)?.primary.name ?? node.name }
        let reporting = view.ledgers.filter(view.isAvailable)
        queue.owner.installKeyHomes(
            homes, reportingLedgers: Set(reporting.map(\.id)),
            unconfirmed: channels.filter { !$0.isConfirmed }.flatMap(\.lastReport.usages))
        channels = Set(homes).subtracting([node.name]).indexSorted().map { Channel(home: $0) }
        (lastReplies, notifiedAt) = ([:], [:])
    }

    /// Called in the dispatch phase.
    func sendMessages(on queue: isolated OwnedQueue) {
        let now = node.now
        for index in channels.indices where channels[index].blockedUntil <= now {
            if channels[index].isConfirmed { prepareReport(onChannelAt: index, on: queue) }
            if !channels[index].isConfirmed { sendReport(onChannelAt: index, on: queue) }
        }
        setAlarmForNextRetry(after: now, on: queue)
        for name in queue.owner.ownersWithKeyGrants {
            guard notifiedAt[name].map({ now - $0 >= Limits.maintenanceInterval }) ?? true,
                let owner = node.nodeID(named: name)
            else { continue }
            notifiedAt[name] = now
            node.rpc.notify(.keyGrantsReady, (), to: owner)
        }
    }

    // MARK: As an owner

    func fetchGrants(from home: NodeName, on queue: isolated OwnedQueue) {
        guard let index = channels.firstIndex(where: { $0.home == home }) else { return }
        channels[index].hasGrants = true
        queue.scheduleTurn()
    }

    /// All channels share one alarm, so it must be set again after it has fired for one of them.
    ///
    /// - Parameter now: The caller's reading of the clock. A later reading could skip a retry that became due meanwhile.
    private func setAlarmForNextRetry(after now: Instant, on queue: isolated OwnedQueue) {
        let due = channels.reduce(Instant.distantFuture) { $1.blockedUntil > now ? min($0, $1.blockedUntil) : $0 }
        if due != .distantFuture { alarm.set(for: due, after: due - now) { queue.scheduleTurn() } }
    }

    private func prepareReport(onChannelAt index: Int, on queue: isolated OwnedQueue) {
        let last = channels[index].lastReport
        var report = queue.owner.takeKeyReport(for: channels[index].home)
        guard
            channels[index].hasGrants || !report.usages.isEmpty || report.obstacles != last.obstacles
                || report.completeLedgers != last.completeLedgers
        else { return }
        (report.view, report.number) = (viewNumber ?? 0, last.number + 1)
        channels[index] = Channel(home: channels[index].home, lastReport: report, isConfirmed: false)
    }

    private func sendReport(onChannelAt index: Int, on queue: isolated OwnedQueue) {
        guard let home = node.nodeID(named: channels[index].home) else { return }
        let report = channels[index].lastReport
        channels[index].blockedUntil = .distantFuture
        node.rpc.call(.keyReport, report, at: home, within: Limits.keyRequestTimeout) { [self] result in
            guard report.view == viewNumber, !queue.isStopped else { return }
            let reply = node.valueOrLogError(
                result, at: .request, effect: "the check of limits per key at \(home.name) will be retried")
            guard let grants = reply ?? nil else {
                // Nodes install a view at nearly the same time, and no limited key gets a credit until they all report.
                let delay = reply == nil ? Limits.maintenanceInterval : Limits.viewMismatchRetryDelay
                let now = node.now
                channels[index].blockedUntil = now + delay
                return setAlarmForNextRetry(after: now, on: queue)
            }
            (channels[index].isConfirmed, channels[index].blockedUntil) = (true, .zero)
            queue.owner.applyKeyGrants(grants)
            queue.scheduleTurn()
        }
    }

    // MARK: As a home

    func handle(_ report: KeyReport, from owner: NodeID, on queue: isolated OwnedQueue) -> [KeyGrant]? {
        // A restarted process has lost its part of the exchange, and only a later view lists it.
        guard let view = queue.view, report.view == view.number, view.member(node.identity) != nil,
            view.member(owner) != nil
        else { return nil }
        let last = lastReplies[owner.name] ?? (0, [])
        guard report.number == last.number + 1 else { return report.number == last.number ? last.grants : nil }
        let grants = queue.owner.receive(report, from: owner.name, at: node.now)
        (lastReplies[owner.name], notifiedAt[owner.name]) = ((report.number, grants), nil)
        queue.scheduleTurn()
        return grants
    }
}

extension Limits {
    /// How long an owner waits before it resends a report to a home that was in another view.
    static let viewMismatchRetryDelay = Duration.milliseconds(10)
}
