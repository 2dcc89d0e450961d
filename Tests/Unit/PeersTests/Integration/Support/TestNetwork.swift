import ApusEventLoop
import ApusPrimitives
import ApusSecurity

/// The network on which the links of a `TestNode` run.
enum TestNetwork: Sendable {
    case tcp
    /// A `SecureNetwork`, which uses only plaintext without a key, and only TLS with a key.
    case secure(ClusterKey?)

    @TaskLocal static var current = TestNetwork.tcp

    func make(on loop: EventLoop) -> any StreamNetwork {
        let tcp = TCPNetwork(on: loop, keepAlive: nil)
        guard case .secure(let key) = self else { return tcp }
        return SecureNetwork(sharedKeysOver: tcp, policy: SingleKeyPolicy(key), scheduler: loop)
    }
}

private final class SingleKeyPolicy: LinkKeyPolicy {
    private let clusterKey: ClusterKey?

    init(_ key: ClusterKey?) { clusterKey = key }

    func key(toDial address: Address) -> ClusterKey? { clusterKey }
    func acceptedKey(withID id: KeyID) -> ClusterKey? { clusterKey?.id == id ? clusterKey : nil }
    var acceptsPlain: Bool { clusterKey == nil }
    func reportRejectedLink(peer: Address?, reason: LinkRejection) {}
}
