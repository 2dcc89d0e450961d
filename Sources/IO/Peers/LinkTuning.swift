import ApusPrimitives

/// The timeouts and limits of peer links. The defaults suit a data center; tests shorten them.
public struct LinkTuning: Sendable {
    /// The time allowed for establishing a connection.
    public var connectTimeout: Duration = .seconds(1)
    /// The time allowed between establishing a connection and receiving the peer's handshake message.
    public var helloTimeout: Duration = .seconds(2)
    /// How long a link with overdue responses may receive no data before it is assumed to be half-open and is
    /// reconnected.
    public var silenceTimeout: Duration = .seconds(3)
    /// The period after a lost link in which a refused connection proves that the peer's process has exited. After this
    /// period, the address may belong to another host.
    public var exitProofWindow: Duration = .seconds(1)
    /// How long a closing link may take to send its goodbye frame and any remaining data.
    public var goodbyeTimeout: Duration = .milliseconds(500)
    /// The maximum bytes queued for one peer in one direction.
    public var queueBytes = Limits.linkQueueBytes
    /// The maximum number of inbound connections.
    public var inboundLinks = Limits.inboundLinks
    /// The maximum number of inbound connections from nodes that are not peers.
    public var foreignLinks = Limits.unknownPeerLinks
    /// The maximum bytes buffered for incomplete frames, across all inbound connections.
    public var incompleteFrameBytes = Limits.linkQueueBytes
    /// The maximum number of temporary connections, each of which carries one request to an address.
    public var temporaryLinks = 64

    public init() {}
}
