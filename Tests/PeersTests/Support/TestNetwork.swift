import ApusEventLoop
import ApusPrimitives
import ApusSecurity

/// What the links of a `TestNode` run on.
enum TestNetwork: Sendable {
    case tcp
    /// A `SecureNetwork`. Without a key it speaks plainly, and with one it speaks nothing else.
    case secure(ClusterKey?)

    @TaskLocal static var current = TestNetwork.tcp

    func make(on loop: EventLoop) -> any StreamNetwork {
        let tcp = TCPNetwork(on: loop, keepAlive: nil)
        guard case .secure(let key) = self else { return tcp }
        return SecureNetwork(sharedKeysOver: tcp, policy: OneKey(key), scheduler: loop)
    }
}

private final class OneKey: LinkKeyPolicy {
    private let only: ClusterKey?

    init(_ key: ClusterKey?) { only = key }

    func key(toDial address: Address) -> ClusterKey? { only }
    func key(accepting id: KeyID) -> ClusterKey? { only?.id == id ? only : nil }
    var acceptsPlain: Bool { only == nil }
    func handleRejection(_ peer: Address?, _ reason: LinkRejection) {}
}
