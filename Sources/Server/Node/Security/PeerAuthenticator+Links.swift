import ApusEventLoop
import ApusPeers
package import ApusPrimitives
package import ApusSecurity

/// The seal of links: which key a connection takes, and which connections have to be made anew.
extension PeerAuthenticator: LinkKeyPolicy {
    package var acceptsPlain: Bool { policy.acceptsPlain }
    package func key(accepting id: KeyID) -> ClusterKey? { policy.key(accepting: id) }
    package func key(toDial address: Address) -> ClusterKey? { policy.key(toDial: address, at: scheduler.now) }

    package func handleRejection(_ peer: Address?, _ reason: LinkRejection) {
        let (other, own) = (peer?.host ?? "a peer", policy.ring?.description ?? "none")
        switch reason {
        case .plain: onRejection?("\(other) connected without a cluster key (this node's key: \(own))")
        case .unknownKey(let id):
            onRejection?("\(other) connected with the unknown cluster key \(id) (this node's key: \(own))")
        case .unproven(let cause):
            onRejection?("\(other) connected over TLS, but did not authenticate with a cluster key (\(cause))")
        case .handshakeFailed(let id, let cause):
            onRejection?("\(other) rejected cluster key \(id) (\(cause))")
            fallthrough
        // A process that ends does so, too. The links tell of it.
        case .closedInHandshake:
            if let peer { policy.handleDialFailure(peer, at: scheduler.now) }
        }
    }

    /// The links of a node. Without a key nothing stands between them and the network.
    func makeLinks(_ settings: PeerLinks.Settings, on network: any StreamNetwork) -> PeerLinks {
        guard policy.ring != nil else { return PeerLinks(settings, on: network, scheduler: scheduler) }
        var settings = settings
        // A connection counts as made after its handshake, which takes a second round trip.
        settings.tuning.connectTimeout *= 2
        let secureNetwork = SecureNetwork(sharedKeysOver: network, policy: self, scheduler: scheduler)
        let links = PeerLinks(settings, on: secureNetwork, scheduler: scheduler)
        renewLinks = { [unowned self, weak links] in
            guard let links else { return }
            if !acceptsPlain { links.close { SecureNetwork.connectionInfo(of: $0).map { $0.key == nil } ?? false } }
            // Few at a time, so that all have had their turn within 30 s: commits wait while a link is made.
            links.close(atMost: 1 + links.count / 60) {
                SecureNetwork.connectionInfo(of: $0).map(self.isOutdated) ?? false
            }
        }
        return links
    }

    private func isOutdated(_ connection: SecureNetwork.ConnectionInfo) -> Bool {
        if let id = connection.key { return key(accepting: id) == nil }
        return connection.isOutbound && connection.remote.flatMap { key(toDial: $0) } != nil
    }
}
