import ApusEventLoop
import ApusPrimitives
import Glibc

/// Opens and accepts the TCP connections of one simulated process.
final class VirtualStreamNetwork: StreamNetwork {
    private let network: VirtualNetwork
    private let process: VirtualProcess
    private let node: Int

    init(on node: Int, process: VirtualProcess, network: VirtualNetwork) {
        self.node = node
        self.process = process
        self.network = network
    }

    func listen(
        at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
        onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        guard process.isAlive else { throw SystemError(operation: "listen on \(address)", code: ESHUTDOWN) }
        let port = VirtualPort(address, on: node, process: process, network: network, accepted: onAccept)
        network.listen(port, on: node)
        return port
    }

    func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        let remote = network.hostIndex(of: address, basePort: 30_000)
        let stream = VirtualStream(on: node, to: remote ?? node, process: process, network: network)
        stream.setDelegate(delegate)
        if remote == nil || !process.isAlive {
            process.enqueueOnSimulationThread {
                stream.fail(errorCode: EHOSTUNREACH, operation: "connect to \(address)")
            }
        } else {
            stream.dial()
        }
        return stream
    }
}

/// A listening TCP port of a simulated process.
final class VirtualPort: StreamListener {
    let localAddress: Address
    private let node: Int
    private let process: VirtualProcess
    private let network: VirtualNetwork
    private let accepted: (any ByteStream, Address?) -> Void

    init(
        _ address: Address, on node: Int, process: VirtualProcess, network: VirtualNetwork,
        accepted: @escaping (any ByteStream, Address?) -> Void
    ) {
        localAddress = address
        self.node = node
        self.process = process
        self.network = network
        self.accepted = accepted
    }

    /// Accepts a connection in the kernel, and returns the new endpoint. The process receives the connection when it
    /// next runs.
    func accept(from dialler: VirtualStream, onRemoteNode remote: Int, configure prepare: (VirtualStream) -> Void)
        -> VirtualStream
    {
        let stream = VirtualStream(on: node, to: remote, process: process, network: network, dialler: dialler)
        prepare(stream)
        network.add(stream, on: node)
        process.deliverInput(.connect) { [self] in accepted(stream, network.peerAddress(remote)) }
        return stream
    }

    func close() { network.stopListening(self, on: node) }
}
