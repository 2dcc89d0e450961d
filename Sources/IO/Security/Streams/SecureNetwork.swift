public import ApusEventLoop
public import ApusPrimitives

/// A `StreamNetwork` that adds TLS to the connections of another network. Its streams fulfill the whole `ByteStream`
/// contract (see `SecureStream`).
///
/// An accepted connection is passed to its owner immediately, before its first byte arrives, so the owner's limits and
/// timeouts also cover the handshake.
public final class SecureNetwork: StreamNetwork {
    /// Describes a connection whose protocol, TLS or plaintext, has been determined.
    public struct ConnectionInfo: Hashable, Sendable {
        /// The ID of the cluster key in use. Nil if the connection uses no cluster key.
        public let key: KeyID?
        public let remote: Address?
        public let isOutbound: Bool
    }

    /// The state that all streams of one network share.
    final class SharedState {
        let role: any TLSRole
        let scheduler: any Scheduler
        /// The buffer for decrypted data. It is large enough for one socket read plus one partly received TLS record.
        let plaintextBuffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: 6 * TLSSession.recordBytes, alignment: 16)

        init(role: any TLSRole, scheduler: any Scheduler) {
            self.role = role
            self.scheduler = scheduler
        }

        deinit { plaintextBuffer.deallocate() }
    }

    private let shared: LoopBound<SharedState>
    private let transport: any StreamNetwork

    init(_ role: sending any TLSRole, over transport: any StreamNetwork, scheduler: any Scheduler) {
        shared = LoopBound(sending: SharedState(role: role, scheduler: scheduler), to: scheduler)
        self.transport = transport
    }

    public func listen(
        at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
        onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        try transport.listen(
            at: address,
            onAccept: { [self] accepted, remote in
                let stream = SecureStream(remote: remote, isOutbound: false, network: shared.value)
                stream.accept(accepted)
                onAccept(stream, remote)
            }, onFailure: onFailure)
    }

    public func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        let stream = SecureStream(remote: address, isOutbound: true, network: shared.value)
        stream.setDelegate(delegate)
        stream.dial(address, on: transport)
        return stream
    }

    /// Returns information about `stream`, or nil if it is not a `SecureStream` or its protocol is not yet known.
    public static func connectionInfo(of stream: any ByteStream) -> ConnectionInfo? {
        (stream as? SecureStream)?.connectionInfo
    }
}
