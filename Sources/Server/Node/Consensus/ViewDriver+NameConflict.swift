import ApusPeers
import ApusPrimitives
import ApusViews

/// Resolves name conflicts. Another machine may have taken this node's name while this node was paused or switched off.
/// The later start keeps the name, and the replaced node exits with an explanatory error.
///
/// Before a restarted or removed node gossips, it therefore requests the newest view from a voter, and waits until a
/// voter responds or none does. The node exits if a process with another disk holds its name and responds. It also
/// exits if it keeps receiving gossip about a later start of its name for 30 s. Anyone can forge a datagram, so a
/// conflict stops a node only if the other process responds.
extension ViewDriver {
    /// The member that has this node's name but a different disk, or nil if no other machine has taken the name.
    var replacement: Member? {
        agreement.record.view?.member(node.name).flatMap { $0.profile.disk == node.profile.disk ? nil : $0 }
    }

    /// Checks whether another machine has taken this node's name, and stops this node if that machine responds to a
    /// probe. If the name is not taken, or the other process has exited, this node joins the cluster instead. Call this
    /// once a peer has confirmed that this node has the newest view.
    func stopIfReplacedByLiveNode() {
        guard let replacement else { return node.membership.onLoop { $0.joinIfDeferred() } }
        guard !isProbingReplacement, !isStopped else { return }
        isProbingReplacement = true
        node.transport.request(
            viewRequest, at: replacement.profile.peer, within: Limits.replacementProbeTimeout
        ) { [self] result in
            if case .success(let response) = result, response.peer == replacement.id {
                // A live process has taken this node's name, so stop this node. `isProbingReplacement` stays true,
                // which prevents further probes while this process shuts down.
                return stopAsReplaced(by: replacement.id, at: replacement.profile.peer)
            }
            isProbingReplacement = false
            switch result {
            case _ where self.replacement?.id != replacement.id:
                // A newer view arrived during the probe and changed which process holds this node's name, for example
                // after a restart. The probe's result is outdated, so check again.
                stopIfReplacedByLiveNode()
            case .failure(let error)
            where error != .unreachable(.connectionRefused) && absence.isInGracePeriod(at: node.now):
                // The probe failed, but a packet may just have been lost, so probe again. If the node that took this
                // node's name is really dead, a later view will remove it.
                _ = node.scheduler.schedule(after: Limits.viewTick) { self.stopIfReplacedByLiveNode() }
            case .success, .failure:
                // The process that took this node's name has exited, or a different process now has its address. The
                // name is free again, so join the cluster.
                node.membership.onLoop { $0.joinIfDeferred() }
            }
        }
    }

    /// A request for the newest view. Every process of the cluster responds to it, even if it does not consider this
    /// node a member.
    var viewRequest: Frame {
        let sender = ViewMessage.Sender(id: node.identity, disk: node.profile.disk, address: node.profile.peer)
        let view = agreement.record.view
        return node.rpc.encodeFrame(
            .viewMessage, .view,
            ViewMessage(cluster: view?.cluster, sender: sender, number: view?.number ?? 0, body: .wantView))
    }

    func stopAsReplaced(by replacement: NodeID, at address: Address?) {
        node.logger.critical("this node was replaced", metadata: ["by": "\(replacement)"])
        let location = address.map { " at \($0)" } ?? ""
        node.core.requestStop(
            reason:
                "\(node.name) was replaced by a newer node\(location) with the same name and a different data directory; "
                + "stop that node first, or start this one with its own --name and data directory")
    }
}

extension Limits {
    /// The timeout for probing another node that has taken this node's name.
    static let replacementProbeTimeout = Duration.seconds(5)
}
