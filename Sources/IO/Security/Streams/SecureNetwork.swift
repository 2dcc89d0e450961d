public import ApusEventLoop
public import ApusPrimitives

/// TLS over another network. Its streams keep all promises of `ByteStream`: see `SecureStream`.
///
/// An accepted connection is handed on at once, before its first byte. So the bounds and the patience of its owner cover the handshake.
///
/// `@unchecked`: only touched on the loop, but for `init`.
public final class SecureNetwork: StreamNetwork, @unchecked Sendable {
    /// A connection of which it is known how it speaks.
    public struct ConnectionInfo: Hashable, Sendable {
        /// Nil: it uses no cluster key.
        public let key: KeyID?
        public let remote: Address?
        public let isOutbound: Bool
    }

    let role: any TLSRole
    let scheduler: any Scheduler
    /// What is decrypted is lent from here. It has room for one read of the loop, and for a record that had begun before.
    let plaintextBuffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 6 * TLSSession.recordBytes, alignment: 16)
    private let transport: any StreamNetwork

    init(_ role: any TLSRole, over transport: any StreamNetwork, scheduler: any Scheduler) {
        self.role = role
        self.transport = transport
        self.scheduler = scheduler
    }

    deinit { plaintextBuffer.deallocate() }

    public func listen(
        at address: Address, onAccept: @escaping @Sendable (any ByteStream, Address?) -> Void,
        onFailure: @escaping @Sendable (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        try transport.listen(
            at: address,
            onAccept: { [self] accepted, remote in
                let stream = SecureStream(remote: remote, isOutbound: false, network: self)
                stream.accept(accepted)
                onAccept(stream, remote)
            }, onFailure: onFailure)
    }

    public func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        let stream = SecureStream(remote: address, isOutbound: true, network: self)
        stream.setDelegate(delegate)
        stream.dial(address, on: transport)
        return stream
    }

    /// Nil: it is no stream of such a network, or it is not known yet how it speaks.
    public static func connectionInfo(of stream: any ByteStream) -> ConnectionInfo? {
        (stream as? SecureStream)?.connectionInfo
    }
}
