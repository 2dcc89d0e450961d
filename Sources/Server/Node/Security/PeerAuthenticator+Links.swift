import ApusEventLoop
import ApusPeers
package import ApusPrimitives
package import ApusSecurity

/// Chooses the cluster key for each peer connection, and reconnects links whose key is outdated.
extension PeerAuthenticator: LinkKeyPolicy {
    package var acceptsPlain: Bool { policy.acceptsPlain }
    package func acceptedKey(withID id: KeyID) -> ClusterKey? { policy.acceptedKey(withID: id) }
    package func key(toDial address: Address) -> ClusterKey? { policy.key(toDial: address, at: scheduler.now) }

    package func reportRejectedLink(peer: Address?, reason: LinkRejection) {
        let (other, own) = (peer?.host ?? "a peer", policy.ring?.description ?? "none")
        switch reason {
        case .plain: state.onRejection?("\(other) connected without a cluster key (this node's key: \(own))")
        case .unknownKey(let id):
            state.onRejection?("\(other) connected with the unknown cluster key \(id) (this node's key: \(own))")
        case .unproven(let cause):
            state.onRejection?("\(other) connected over TLS, but did not authenticate with a cluster key (\(cause))")
        case .handshakeFailed(let id, let cause):
            state.onRejection?("\(other) rejected cluster key \(id) (\(cause))")
            fallthrough
        // Do not report a connection that closed during the handshake as a rejection, because the peer may simply be
        // exiting. `PeerLinks` already reports closed connections.
        case .closedInHandshake:
            if let peer { policy.switchKeyAfterDialFailure(to: peer, at: scheduler.now) }
        }
    }

    /// Creates the node's peer links, with TLS if the node has a cluster key.
    func makeLinks(_ settings: PeerLinks.Settings, on network: any StreamNetwork) -> PeerLinks {
        guard hasKeys else { return PeerLinks(settings, on: network, scheduler: scheduler) }
        var settings = settings
        // A connection is established only after the TLS handshake, which takes a second round trip.
        settings.tuning.connectTimeout *= 2
        let secureNetwork = SecureNetwork(sharedKeysOver: network, policy: self, scheduler: scheduler)
        let links = PeerLinks(settings, on: secureNetwork, scheduler: scheduler)
        // The loop is not running yet, so this job runs before the links start.
        scheduler.execute { [self] in
            state.renewLinks = { [unowned self, weak links] in if let links { renew(links) } }
        }
        return links
    }

    private func renew(_ links: PeerLinks) {
        if !acceptsPlain {
            links.closeConnections { SecureNetwork.connectionInfo(of: $0).map { $0.key == nil } ?? false }
        }
        // Close only a few of the links with outdated encryption per call, because commits stall while a link
        // reconnects. The rate is still high enough to reconnect all links within 30 s.
        links.closeConnections(atMost: 1 + links.count / 60) {
            SecureNetwork.connectionInfo(of: $0).map(self.hasOutdatedEncryption) ?? false
        }
    }

    private func hasOutdatedEncryption(_ connection: SecureNetwork.ConnectionInfo) -> Bool {
        if let id = connection.key { return acceptedKey(withID: id) == nil }
        return connection.isOutbound && connection.remote.flatMap { key(toDial: $0) } != nil
    }
}
