import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusWire

// Reports and warnings about cluster keys and unauthenticated ports.

extension Call {
    /// Returns the IDs of the keys in a node's key file.
    static var keys: Call<Void, [UInt64]> {
        .init(.keys, from: .members, .none, .uint64.array(upTo: KeyRing.capacity, "keys"), by: \.views) {
            views, _, _ in (views.node.authenticator.policy.ring?.ids ?? []).map { UInt64($0.rawValue) }
        }
    }
}

extension NodeContext {
    /// Whether other machines can connect as peers without a cluster key. Must be read on the event loop.
    var acceptsUnauthenticatedPeers: Bool {
        authenticator.policy.acceptsPlain && !(configuration.peer.isLoopback && configuration.gossip.isLoopback)
    }

    /// The address at which other machines can use the HTTP API without a token. Nil if tokens are required or the API
    /// listens only on loopback. Must agree with the rule that `TokenAuthenticator` enforces.
    var unauthenticatedAPIAddress: Address? {
        guard !configuration.alwaysRequiresTokens, !(tokenRules?.isRequired ?? (configuration.keys != nil)) else {
            return nil
        }
        return [configuration.http, configuration.readOnlyHTTP, configuration.sqs].compactMap(\.self).first {
            !$0.isLoopback
        }
    }

    var unauthenticatedNotices: [String] { [unauthenticatedPeerNotice, unauthenticatedAPINotice].compactMap(\.self) }

    var unauthenticatedAPINotice: String? {
        guard let address = unauthenticatedAPIAddress, !configuration.isTrustedNetwork else { return nil }
        return
            "the HTTP API at \(address) is unauthenticated, so anyone who can reach it has full access; create tokens "
            + "with `apus tokens create` and run `apus tokens require`, or set `trusted-network = yes` to "
            + "silence this warning"
    }

    /// A notice that the peer port is unauthenticated. Nil if other machines cannot connect without a key, or the
    /// network is declared trusted. The notice is not a health warning, so that clusters that predate cluster keys stay
    /// healthy.
    private var unauthenticatedPeerNotice: String? {
        guard acceptsUnauthenticatedPeers, !configuration.isTrustedNetwork else { return nil }
        let remedy =
            authenticator.policy.ring == nil
            ? "create a cluster key (`apus key new > cluster-key`), start every node with "
                + "--cluster-key cluster-key and run `apus key require`"
            : "run `apus key require` once all nodes have the cluster key"
        return
            "the peer port \(profile.peer) is unauthenticated, so anyone who can reach it can join the cluster; \(remedy), "
            + "or set `trusted-network = yes` to silence this warning"
    }

    func keyMismatchWarning(for mismatch: PeerAuthPolicy.Mismatch) -> String {
        func describeKeys(_ ids: [KeyID]) -> String {
            ids.isEmpty
                ? "no cluster key"
                : (ids.count == 1 ? "cluster key " : "cluster keys ")
                    + ids.map(\.description).joined(separator: " and ")
        }
        let own = authenticator.policy.ring?.ids ?? []
        let remedy =
            view == nil && mismatch.keys.isEmpty
            ? "to join a cluster that has no key yet, start this node with --trusted-network yes"
            : "give all nodes the same key file (--cluster-key)"
        return
            "\(mismatch.address) has \(describeKeys(mismatch.keys)), but \(name) has \(describeKeys(own)), so they cannot communicate; "
            + remedy
    }

    var keyWarnings: [String] {
        let policy = authenticator.policy
        var warnings = policy.persistentKeyMismatches(at: now).map { keyMismatchWarning(for: $0) }
        if let problem = authenticator.state.fileProblem {
            warnings.append("\(name) is still using its previous cluster keys, because the key file \(problem)")
        }
        if let old = policy.removedKeys.first {
            let lacking = otherMembers.filter { policy.peerLacksCurrentKeys(address: $0.address, at: now) }.map(
                \.name.rawValue)
            warnings.append(
                "\(name) still accepts the removed cluster key \(old.key.id) for up to \(PeerAuthPolicy.removedKeyGracePeriod.components.seconds)s, because "
                    + "the new key is missing on \(lacking.joined(separator: ", ")); give all nodes the same key file (--cluster-key)"
            )
        }
        return warnings
    }
}

extension Address {
    /// Whether the host is a loopback address or `localhost`. Other host names are not resolved.
    var isLoopback: Bool { host == "::1" || host.hasPrefix("127.") || host == "localhost" }
}
