package import ApusEventLoop
import ApusMembership
import ApusPrimitives
package import ApusSecurity
package import ApusViews

/// Decides which peers may connect, by combining `PeerAuthPolicy` with this node's clock and view. It is created before
/// the links, which consult it.
///
/// | The node has | It accepts unencrypted traffic |
/// | --- | --- |
/// | no key | always |
/// | a key and a view | unless the view requires the cluster key |
/// | a key and no view | only with `isTrustedNetwork`, or an attacker could lead it into a fake cluster |
package final class PeerAuthenticator: Sendable {
    package enum SetupError: Error, CustomStringConvertible {
        case noCipher
        case noKey

        package var description: String {
            switch self {
            case .noCipher: "cluster keys require AES-256-SIV, which the installed OpenSSL does not provide"
            case .noKey:
                "the cluster requires a cluster key; start this node with --cluster-key FILE. If the key is lost, stop all nodes "
                    + "and restart them with a new key. If `apus key relax` was run while this node was down, start it with --trusted-network yes"
            }
        }
    }

    final class State {
        let policy: PeerAuthPolicy
        /// Why the key file was rejected, or nil if it is valid.
        var fileProblem: String?
        /// Called with the reason when a connection is rejected.
        var onRejection: ((String) -> Void)?
        /// Closes the links whose encryption no longer matches the current keys. Nil if links are not encrypted.
        var renewLinks: (() -> Void)?

        init(policy: PeerAuthPolicy) { self.policy = policy }
    }

    let scheduler: any Scheduler
    let hasKeys: Bool
    private let boundState: LoopBound<State>
    /// The state, which the links and several actors share. Must be accessed on the event loop.
    var state: State { boundState.value }
    var policy: PeerAuthPolicy { state.policy }

    /// Creates the authenticator.
    ///
    /// - Parameter view: The cluster view stored on disk, or nil if the node has never joined a cluster.
    package init(_ configuration: NodeConfiguration, view: View?, scheduler: any Scheduler) throws(SetupError) {
        guard let policy = PeerAuthPolicy(configuration.keys) else { throw .noCipher }
        // Fail to start if the cluster requires a key and none is configured. Otherwise, omitting the key by mistake
        // would disable authentication.
        if configuration.keys == nil, view?.settings.requiresClusterKey == true, !configuration.isTrustedNetwork {
            throw .noKey
        }
        policy.requiresKey = view?.settings.requiresClusterKey ?? !configuration.isTrustedNetwork
        hasKeys = policy.ring != nil
        boundState = LoopBound(sending: State(policy: policy), to: scheduler)
        self.scheduler = scheduler
    }

    func install(_ view: View) {
        guard policy.requiresKey != view.settings.requiresClusterKey else { return }
        policy.requiresKey = view.settings.requiresClusterKey
        state.renewLinks?()
    }
}

extension NodeCore {
    /// Applies a reloaded key file. Must be called on the event loop.
    package func applyReloadedClusterKeys(_ keys: Result<KeyRing, KeyRing.Invalid>) {
        let authenticator = context.authenticator
        switch keys {
        case .failure(let error): authenticator.state.fileProblem = error.description
        case .success(let ring):
            authenticator.state.fileProblem = nil
            guard ring != authenticator.policy.ring else { return }
            context.logger.notice("cluster keys reloaded", metadata: ["keys": "\(ring)"])
            authenticator.policy.replaceKeyRing(ring, at: context.now)
            context.retireOldKeysAndRenewLinks()
        }
    }
}

extension NodeContext {
    /// Discards the cluster keys that were removed from the key file, once no member needs them. Also reconnects the
    /// peer links whose encryption is outdated. Called periodically.
    func retireOldKeysAndRenewLinks() {
        if !authenticator.policy.removedKeys.isEmpty {
            authenticator.policy.discardUnneededKeys(for: otherMembers.map(\.address), at: now)
        }
        authenticator.state.renewLinks?()
    }

    /// The names and gossip addresses of the other members. Dead members are included, because they may be restarting.
    var otherMembers: [(name: NodeName, address: Address)] {
        membership.onLoop { $0.members }.filter { $0.id.name != name }.map {
            ($0.id.name, $0.profile.gossip)
        }
    }
}
