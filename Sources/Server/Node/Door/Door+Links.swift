import ApusEventLoop
import ApusPeers
package import ApusPrimitives
package import ApusSecurity

/// The seal of links: which key a connection takes, and which connections have to be made anew.
extension Door: LinkKeyPolicy {
    package var acceptsPlain: Bool { keeper.acceptsPlain }
    package func key(accepting id: KeyID) -> ClusterKey? { keeper.key(accepting: id) }
    package func key(toDial address: Address) -> ClusterKey? { keeper.key(toDial: address, at: scheduler.now) }

    package func refused(_ peer: Address?, _ reason: LinkRefusal) {
        let (other, own) = (peer?.host ?? "a peer", keeper.ring?.description ?? "none")
        switch reason {
        case .plain: onRefusal?("\(other) connected without a cluster key (this node's key: \(own))")
        case .unknownKey(let id):
            onRefusal?("\(other) connected with the unknown cluster key \(id) (this node's key: \(own))")
        case .unproven(let cause):
            onRefusal?("\(other) connected over TLS, but did not authenticate with a cluster key (\(cause))")
        case .handshakeFailed(let id, let cause):
            onRefusal?("\(other) rejected cluster key \(id) (\(cause))")
            fallthrough
        // A process that ends does so, too. The links tell of it.
        case .closedInHandshake:
            if let peer { keeper.dialFailed(peer, at: scheduler.now) }
        }
    }

    /// The links of a node. Without a key nothing stands between them and the network.
    func makeLinks(_ settings: PeerLinks.Settings, on network: any StreamNetwork) -> PeerLinks {
        guard keeper.ring != nil else { return PeerLinks(settings, on: network, scheduler: scheduler) }
        var settings = settings
        // A connection counts as made after its handshake, which takes a second round trip.
        settings.tuning.connectTimeout *= 2
        let sealed = SecureNetwork(sharedKeysOver: network, policy: self, scheduler: scheduler)
        let links = PeerLinks(settings, on: sealed, scheduler: scheduler)
        renewLinks = { [unowned self, weak links] in
            guard let links else { return }
            if !acceptsPlain { links.close { SecureNetwork.connection(of: $0).map { $0.key == nil } ?? false } }
            // Few at a time, so that all have had their turn within 30 s: commits wait while a link is made.
            links.close(atMost: 1 + links.count / 60) { SecureNetwork.connection(of: $0).map(self.isOutdated) ?? false }
        }
        return links
    }

    private func isOutdated(_ connection: SecureNetwork.OpenConnection) -> Bool {
        if let id = connection.key { return key(accepting: id) == nil }
        return connection.isDialled && connection.remote.flatMap { key(toDial: $0) } != nil
    }
}
