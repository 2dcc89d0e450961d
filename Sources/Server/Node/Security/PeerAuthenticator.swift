package import ApusEventLoop
import ApusMembership
import ApusPrimitives
package import ApusSecurity
package import ApusViews

/// Who is let in as a node: the `Doorkeeper` with this node's clock, as its views say. It is made before the links, which ask it.
///
/// | the node has | it takes what is not sealed |
/// | --- | --- |
/// | no key | always |
/// | a key and a view | unless the view says `isSealed` |
/// | a key and no view | only with `isOpen`: else anybody could lead it into a false cluster |
///
/// `@unchecked`: only touched on the loop, but for `init`.
package final class PeerAuthenticator: @unchecked Sendable {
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

    let policy: PeerAuthPolicy
    let scheduler: any Scheduler
    /// Why the file of the keys is not taken; nil: it is.
    var fileProblem: String?
    /// Tells of a connection that was refused.
    var onRejection: ((String) -> Void)?
    /// Ends links that are not sealed as they should be now; nil: links have no seal here.
    var renewLinks: (() -> Void)?

    /// - Parameter view: what the disk has.
    package init(_ configuration: NodeConfiguration, view: View?, scheduler: any Scheduler) throws(SetupError) {
        guard let policy = PeerAuthPolicy(configuration.keys) else { throw .noCipher }
        // A forgotten setting must not open a cluster.
        if configuration.keys == nil, view?.settings.requiresClusterKey == true, !configuration.isTrustedNetwork {
            throw .noKey
        }
        policy.requiresKey = view?.settings.requiresClusterKey ?? !configuration.isTrustedNetwork
        self.policy = policy
        self.scheduler = scheduler
    }

    func install(_ view: View) {
        guard policy.requiresKey != view.settings.requiresClusterKey else { return }
        policy.requiresKey = view.settings.requiresClusterKey
        renewLinks?()
    }
}

extension NodeCore {
    /// The file of the keys was read again. On the loop.
    package func setKeys(_ keys: Result<KeyRing, KeyRing.Invalid>) {
        let authenticator = context.authenticator
        switch keys {
        case .failure(let error): authenticator.fileProblem = error.description
        case .success(let ring):
            authenticator.fileProblem = nil
            guard ring != authenticator.policy.ring else { return }
            context.logger.notice("cluster keys reloaded", metadata: ["keys": "\(ring)"])
            authenticator.policy.replaceKeyRing(ring, at: context.now)
            context.maintainClusterKeys()
        }
    }
}

extension NodeContext {
    /// To be called now and then.
    func maintainClusterKeys() {
        if !authenticator.policy.removedKeys.isEmpty {
            authenticator.policy.discardUnneededKeys(for: otherMembers.map(\.address), at: now)
        }
        authenticator.renewLinks?()
    }

    /// Where the others gossip. Those who are gone are among them: they may be in the middle of a restart.
    var otherMembers: [(name: NodeName, address: Address)] {
        components.membership.onLoop { $0.members }.filter { $0.id.name != name }.map {
            ($0.id.name, $0.profile.gossip)
        }
    }
}
