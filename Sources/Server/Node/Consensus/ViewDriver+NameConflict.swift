import ApusPeers
import ApusPrimitives
import ApusViews

/// Resolves name conflicts. Another machine may have taken this node's name while this node was paused or switched off.
/// The later start keeps the name, and the replaced node exits with an error that says so.
///
/// Before a restarted or removed node gossips, it therefore asks a voter for the newest view, and waits until a voter
/// responds or none does. The node exits if a process with another disk holds its name and responds. It also exits if
/// it keeps hearing of a later start of its name for 30 s. Anyone can forge a datagram, so a conflict stops a node only
/// if the other process responds to it.
extension ViewDriver {
    /// The member that has this node's name, and another disk.
    var replacement: Member? {
        agreement.record.view?.member(node.name).flatMap { $0.profile.disk == node.profile.disk ? nil : $0 }
    }

    /// A view is known that is the newest one to somebody else, too.
    func checkForReplacement() {
        guard let replacement else { return node.components.membership.onLoop { $0.joinIfDeferred() } }
        guard !isProbingReplacement, !isStopped else { return }
        isProbingReplacement = true
        node.transport.request(
            viewRequest, at: replacement.profile.peer, within: Limits.replacementProbeTimeout
        ) { [self] result in
            if case .success(let response) = result, response.peer == replacement.id {
                // It is not asked again: its answer would lead to the next question, until this process has ended.
                return stopAsReplaced(by: replacement.id, at: replacement.profile.peer)
            }
            isProbingReplacement = false
            switch result {
            case _ where self.replacement?.id != replacement.id:
                // A later view has come meanwhile: it may have started anew.
                checkForReplacement()
            case .failure(let error) where error != .unreachable(.connectionRefused) && isInStartupGracePeriod:
                // A packet may have been lost. Once a majority gives it up, a view comes without it.
                _ = node.scheduler.schedule(after: Limits.viewTick) { self.checkForReplacement() }
            case .success, .failure:
                // It has ended, or another one is at its address: the name is free.
                node.components.membership.onLoop { $0.joinIfDeferred() }
            }
        }
    }

    /// A question that each process of the cluster answers, whatever it thinks of this one.
    var viewRequest: Frame {
        let sender = ViewMessage.Sender(id: node.identity, disk: node.profile.disk, address: node.profile.peer)
        let view = agreement.record.view
        return node.encodeFrame(
            .viewMessage, .view,
            ViewMessage(cluster: view?.cluster, sender: sender, number: view?.number ?? 0, body: .wantView))
    }

    func stopAsReplaced(by replacement: NodeID, at address: Address?) {
        node.logger.critical("this node was replaced", metadata: ["by": "\(replacement)"])
        let location = address.map { " at \($0)" } ?? ""
        node.components.node.requestStop(
            "\(node.name) was replaced by a newer node\(location) with the same name and a different data directory; "
                + "stop that node first, or start this one with its own --name and data directory")
    }
}

extension ViewDriver {
    /// Whether it was started, or is back, not long ago.
    private var isInStartupGracePeriod: Bool { node.now - max(startedAt, installedAt) < Limits.coldStartTimeout }
}

extension Limits {
    /// How long who has this node's name may take to answer.
    static let replacementProbeTimeout = Duration.seconds(5)
}
