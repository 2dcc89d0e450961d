public import ApusPrimitives

/// What becomes of a `ByteStream`. Every call is made on the loop, never from within a call of the stream.
public protocol ByteStreamDelegate: AnyObject {
    /// The connection that was dialled is there.
    func didConnect()
    /// Bytes have come. They are lent for the call.
    func didReceive(_ bytes: UnsafeRawBufferPointer)
    /// The other side sends no more; it may still read.
    func remoteDidFinish()
    /// The system has taken everything that was written and did not leave at once.
    func didDrain()
    /// The connection was never made, or is lost. The last call; none comes after `close`.
    func didFail(_ error: SystemError)
}

/// A connection: bytes in order, both ways. TCP (`TCPStream`), or simulated. Only on the loop.
public protocol ByteStream: AnyObject, Sendable {
    /// Written, and not taken by the system yet.
    var queuedBytes: Int { get }

    /// Who is told from now on; for connections that others have made.
    func setDelegate(_ delegate: any ByteStreamDelegate)

    /// Whether bytes are wanted; none are at first. What nobody reads slows the other side down.
    func setReading(_ isEnabled: Bool)

    func write(_ bytes: [UInt8])

    /// Ends our direction once everything has left. The other side may go on sending.
    func finishWriting()

    /// Ends it at once; what waits is lost. Harmless when repeated.
    func close()

    /// From now on the connection is lost when the other side has confirmed nothing for so long of what was sent, or takes nothing.
    /// The system alone would try for a quarter of an hour.
    func setAcknowledgementTimeout(_ limit: Duration)
}

extension ByteStream {
    public func setAcknowledgementTimeout(_ limit: Duration) {}
}

/// A port that takes connections.
public protocol StreamListener: AnyObject, Sendable {
    /// Where it listens, with the port that was found for port 0.
    var localAddress: Address { get }
    /// Takes no more; those that it has taken stay. Harmless when repeated.
    func close()
}

/// Makes and takes connections: TCP (`TCPNetwork`), or a simulated network. Only on the loop.
public protocol StreamNetwork: AnyObject, Sendable {
    /// - Parameters:
    ///   - address: numeric; port 0: any that is free.
    ///   - onAccept: a connection, and where it comes from. It has to get a delegate in the call, or to be closed.
    ///   - onFailure: a connection could not be taken; the port stays open.
    func listen(
        at address: Address, onAccept: @escaping @Sendable (any ByteStream, Address?) -> Void,
        onFailure: @escaping @Sendable (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener

    /// Dials; a failure comes by the delegate, too. There is no limit of time but the system's.
    func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream
}

/// TCP on the loop.
public final class TCPNetwork: StreamNetwork {
    private let loop: EventLoop
    private let keepAlive: KeepAlive?

    /// When a connection over which nothing comes is probed, how often, and after how many probes it is given up.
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
        at address: Address, onAccept: @escaping @Sendable (any ByteStream, Address?) -> Void,
        onFailure: @escaping @Sendable (SystemError) -> Void
    ) throws(SystemError) -> any StreamListener {
        let keepAlive = keepAlive
        return try TCPListener(
            on: loop, at: address,
            onAccept: { stream in
                stream.setOptions(keepAlive)
                onAccept(stream, stream.remoteAddress)
            }, onFailure: onFailure)
    }

    public func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream {
        TCPStream(on: loop, to: address, keepAlive: keepAlive, delegate: delegate)
    }
}
