public import ApusEventLoop
public import ApusPrimitives

/// TLS over another network. Its streams keep all promises of `ByteStream`: see `SecureStream`.
///
/// An accepted connection is handed on at once, before its first byte. So the bounds and the patience of its owner cover the handshake.
///
/// `@unchecked`: only touched on the loop, but for `init`.
public final class SecureNetwork: StreamNetwork, @unchecked Sendable {
    /// A connection of which it is known how it speaks.
    public struct OpenConnection: Hashable, Sendable {
        /// No other connection of this network has it.
        public let number: UInt64
        /// Nil: it uses no cluster key.
        public let key: KeyID?
        public let remote: Address?
        public let isDialled: Bool
    }

    let role: any TLSRole
    let scheduler: any Scheduler
    /// What is decrypted is lent from here. It has room for one read of the loop, and for a record that had begun before.
    let plain = UnsafeMutableRawBufferPointer.allocate(byteCount: 6 * TLSSession.recordBytes, alignment: 16)
    private let below: any StreamNetwork
    private var streams: [UInt64: SecureStream] = [:]  // Bound: what their owners keep open.
    private var lastNumber: UInt64 = 0

    init(_ role: any TLSRole, over below: any StreamNetwork, scheduler: any Scheduler) {
        self.role = role
        self.below = below
        self.scheduler = scheduler
    }

    deinit { plain.deallocate() }

    public func listen(
        at address: Address, onAccept: @escaping @Sendable (any ByteStream, Address?) -> Void,
        onFailure: @escaping @Sendable (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        try below.listen(
            at: address,
            onAccept: { [self] accepted, remote in
                let stream = makeStream(remote, isDialled: false)
                stream.accept(accepted)
                onAccept(stream, remote)
            }, onFailure: onFailure)
    }

    public func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        let stream = makeStream(address, isDialled: true)
        stream.setDelegate(delegate)
        stream.dial(address, on: below)
        return stream
    }

    /// The oldest first. One that was accepted is among them once it has named its key, or has begun plainly.
    public var connections: [OpenConnection] { streams.values.compactMap(\.listed).sorted { $0.number < $1.number } }

    /// Ends connections at once. Both owners learn of it as of any lost connection, but not from within this call.
    public func close(where isUnwanted: (OpenConnection) -> Bool) {
        for connection in connections where isUnwanted(connection) { streams[connection.number]?.abort() }
    }

    private func makeStream(_ remote: Address?, isDialled: Bool) -> SecureStream {
        lastNumber += 1
        let stream = SecureStream(number: lastNumber, remote: remote, isDialled: isDialled, network: self)
        streams[lastNumber] = stream
        return stream
    }

    func closed(_ stream: SecureStream) { streams[stream.number] = nil }
}
