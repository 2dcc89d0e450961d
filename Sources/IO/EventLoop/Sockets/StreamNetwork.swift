public import ApusPrimitives

/// Receives the events of a `ByteStream`. Every method is called on the loop, and never from within a call to the
/// stream.
public protocol ByteStreamDelegate: AnyObject {
    /// Called when an outbound connection is established.
    func didConnect()
    /// Called with received bytes. The buffer is valid only during the call.
    func didReceive(_ bytes: UnsafeRawBufferPointer)
    /// Called when the peer has closed its sending side. The peer may still be reading.
    func remoteDidFinish()
    /// Called when the kernel has accepted all bytes that had to be queued.
    func didDrain()
    /// Called when the connection could not be established or was lost. The delegate receives no callbacks after this
    /// one, and none after `close` is called.
    func didFail(_ error: SystemError)
}

/// An ordered, bidirectional byte stream: TCP (`TCPStream`) or a simulated connection. Must be used on the loop.
public protocol ByteStream: AnyObject {
    /// The number of bytes that were written but not yet accepted by the kernel.
    var queuedBytes: Int { get }

    /// Sets the delegate of an inbound connection.
    func setDelegate(_ delegate: any ByteStreamDelegate)

    /// Enables or disables reading, which is initially disabled. Unread data applies backpressure to the peer.
    func setReading(_ isEnabled: Bool)

    func write(_ bytes: [UInt8])

    /// Closes the sending side once all queued bytes are sent. The peer may continue to send.
    func finishWriting()

    /// Closes the connection immediately and discards queued bytes. Idempotent.
    func close()

    /// Makes the connection fail if the peer does not acknowledge or accept sent data within `timeout`. By default, the
    /// kernel retries for about 15 minutes.
    func setAcknowledgementTimeout(_ timeout: Duration)
}

extension ByteStream {
    public func setAcknowledgementTimeout(_ timeout: Duration) {}
}

/// A listening port that accepts connections.
public protocol StreamListener: AnyObject {
    /// The listening address. If port 0 was requested, this contains the assigned port.
    var localAddress: Address { get }
    /// Stops accepting connections. Accepted connections stay open. Idempotent.
    func close()
}

/// Opens and accepts connections, over TCP (`TCPNetwork`) or a simulated network. A network can be created on any
/// thread, but its methods must be called on the loop.
public protocol StreamNetwork: AnyObject, Sendable {
    /// Starts listening for connections.
    ///
    /// - Parameters:
    ///   - address: A numeric address. Port 0 selects any free port.
    ///   - onAccept: Receives a new connection and its remote address. Must set a delegate or close the connection
    ///     before returning.
    ///   - onFailure: Called if a connection could not be accepted. The port stays open.
    func listen(
        at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
        onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener

    /// Opens a connection. Success and failure are both reported to `delegate`. Only the kernel's connect timeout
    /// applies.
    func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream
}

/// The TCP implementation of `StreamNetwork`.
public final class TCPNetwork: StreamNetwork {
    private let loop: EventLoop
    private let keepAlive: KeepAlive?

    /// TCP keepalive settings: the idle time before the first probe, the probe interval, and the number of failed
    /// probes that close the connection.
    public struct KeepAlive: Sendable {
        public var idle: Duration
        public var interval: Duration
        public var probes: Int

        public init(idle: Duration, interval: Duration, probes: Int) {
            self.idle = idle
            self.interval = interval
            self.probes = probes
        }
    }

    public init(on loop: EventLoop, keepAlive: KeepAlive?) {
        self.loop = loop
        self.keepAlive = keepAlive
    }

    public func listen(
        at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
        onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        let keepAlive = keepAlive
        return try TCPListener(
            on: loop, at: address,
            onAccept: { stream in
                stream.configureSocket(keepAlive: keepAlive)
                onAccept(stream, stream.remoteAddress)
            }, onFailure: onFailure)
    }

    public func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        TCPStream(on: loop, to: address, keepAlive: keepAlive, delegate: delegate)
    }
}
