import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Takes this node out of service while its disk is stalled or its links drop large packets, and returns it afterwards
/// (`ImpairmentPolicy`).
///
/// This is independent of a drain, which never ends. The node stays a member under the same generation, so its leases
/// stay valid. A node with a stalled disk cannot install views, because it cannot store them. It therefore uses the
/// newest *decided* view, but only for actions that are safe in any view: stepping down, reporting outcomes
/// and leaving.
final class ImpairmentMonitor {
    private let node: NodeContext
    private var policy = ImpairmentPolicy()
    /// `distantFuture` while the voters are being surveyed.
    private var nextRequest = Instant.zero
    private var isImpaired = false

    init(_ node: NodeContext) { self.node = node }

    private var decidedView: View? { node.views.onLoop { $0.agreement.record.view } }

    /// Returns whether a view that this impaired node has yet to install ends the ledger's term.
    func isSuperseded(_ ledger: LedgerID, term: Term) -> Bool {
        isImpaired && decidedView?.ledger(ledger)?.term != term
    }

    func check(on queue: isolated OwnedQueue) {
        let wasStalled = queue.disk.isStalled
        queue.disk.check(on: queue)
        queue.linkProber.check(on: queue)
        if queue.disk.isStalled != wasStalled {
            queue.handleReadinessChange()
            if queue.disk.isStalled { releaseUnstartedWork(on: queue) }
        }
        guard let view = decidedView else { return }
        if let member = view.member(node.identity) { recordImpairment(member.isImpaired) }
        let isFailing = queue.faultReason != nil
        policy.update(
            isFailing ? .failing : Self.condition(of: queue.disk.condition), isImpaired: isImpaired, at: node.now)
        if isImpaired, queue.disk.isStalled { giveUpWork(accordingTo: view, on: queue) }
        guard node.now >= nextRequest else { return }
        if isImpaired, policy.shouldReturn(at: node.now) {
            request(isImpaired: false, in: view)
        } else if !isImpaired, isFailing, view.members.count > 1 {
            nextRequest = .distantFuture
            queue.startTask { queue in
                await queue.impairment.considerHandover(in: view, on: queue)
            }
        }
    }

    private func recordImpairment(_ isSo: Bool) {
        guard isSo != isImpaired else { return }
        isImpaired = isSo
        node.logger.warning(
            isSo ? "this node is out of service until its disk and links work" : "this node is back in service")
    }

    private static func condition(of disk: PlacementReport.Disk) -> ImpairmentPolicy.Condition {
        switch disk {
        case .working, .slow, .full: .working
        case .late: .doubtful
        case .stalled: .failing
        }
    }

    private func releaseUnstartedWork(on queue: isolated OwnedQueue) {
        queue.payloads.endPendingLoads()
        queue.owner.revokeUncommittedLeases(timestamp: node.timestamp)
        node.slots.onLoop { $0.releaseUnstartedLeases() }
    }

    private func giveUpWork(accordingTo view: View, on queue: isolated OwnedQueue) {
        node.uninstalledView = view
        queue.stepDown(from: queue.owner.terms.filter { isSuperseded($0.key, term: $0.value) }.keys.indexSorted())
        node.slots.onLoop { $0.interruptRepeatableAttempts(accordingTo: view) }
    }

    private func considerHandover(in view: View, on queue: isolated OwnedQueue) async {
        let voters = view.voters.filter { $0.name != node.name }.compactMap { node.links.peers[$0.name] }
        // The voters' disks do not matter for a network fault, and their reports may not get through.
        let peers: [ImpairmentPolicy.Condition] =
            queue.disk.isStalled
            ? await node.placementReports(of: voters).values.map { Self.condition(of: $0.disk) }
            : voters.map { _ in .working }
        nextRequest = node.now + Limits.viewTick
        // One of two voters can decide alone if the other asks for it, by winning the tiebreak.
        let hasTiebreak = view.tieMarker != nil && node.views.onLoop { $0.agreement.isVoter } && queue.disk.isStalled
        guard policy.shouldHandOver(to: peers, quorum: hasTiebreak ? 1 : view.majority, at: node.now),
            queue.faultReason != nil, !queue.isStopped
        else { return }
        request(isImpaired: true, in: view)
    }

    private func request(isImpaired: Bool, in view: View) {
        nextRequest = node.now + Limits.viewTick
        let request = ViewChangeRequest.impairment(node.identity, isImpaired: isImpaired)
        guard isImpaired else { return node.rpc.notifyVoters(of: view, about: request) }
        // Use new connections, because a dropped packet may be blocking the links.
        for voter in view.voters.compactMap({ view.member($0.name) }) where voter.id.name != node.name {
            node.rpc.notify(.evidence, request, at: voter.profile.peer)
        }
    }
}
