import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusWire

extension SimulatedNode {
    /// Simulates an unauthorized client on this machine that sends a leave command to another node. The client is not a
    /// member, and knows only the cluster's name.
    package func sendUnauthorizedLeave(to other: SimulatedNode) {
        guard let process, let name = NodeName("intruder") else { return }
        let settings = PeerLinks.Settings(
            address: peer, clusterName: Self.cluster, node: NodeID(name: name, generation: Generation(1)), cluster: nil,
            seed: UInt64(startCount))
        let network = OutboundOnlyNetwork(
            base: VirtualStreamNetwork(on: index, process: process, network: world.network))
        let links = PeerLinks(settings, on: network, scheduler: process)
        var order = ByteWriter()
        order.writeNodeAdminRequest(.leave)
        let frame = Frame(MessageTag.adminRequest.rawValue, order.bytes)
        Task.detached(executorPreference: process.poolExecutor) { [target = other.peer] in
            // Dropped: a start error means that the process has exited, so there is nothing to send.
            guard (try? await links.start(delegate: NoOpPeerDelegate())) != nil else { return }
            process.execute {
                links.request(frame, at: target, within: .seconds(1)) { _ in links.closeAllLinks() }
            }
        }
    }
}

/// A network that only makes outbound connections, because the machine's port belongs to the real node.
private final class OutboundOnlyNetwork: StreamNetwork {
    private let base: VirtualStreamNetwork

    init(base: VirtualStreamNetwork) { self.base = base }

    final class Port: StreamListener {
        let localAddress: Address
        init(_ address: Address) { localAddress = address }
        func close() {}
    }

    func listen(
        at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
        onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener { Port(address) }

    func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        base.connect(to: address, delegate: delegate)
    }
}

/// A delegate that ignores all link events.
private final class NoOpPeerDelegate: PeerDelegate {
    func received(request: Frame, from peer: NodeID, reply: @escaping PeerReply) {}
    func received(message: Frame, from peer: NodeID) {}
    func linkDidOpen(to peer: NodeID, protocolVersion: UInt16) {}
    func linkDidClose(to peer: NodeID, reason: LinkEnd) {}
    func peerProcessExited(_ peer: NodeID) {}
    func handlePeerEvent(_ event: PeerEvent) {}
}
