/// A body that is made while it is sent: it ends with its connection. Only on the loop.
///
/// What the client does not take yet waits in memory, so the one who writes looks at `isBehind` first.
public final class ResponseStream: @unchecked Sendable {
    private weak var connection: ServerConnection?
    /// Called once, when nothing more can be sent: the client has left, or is given up.
    public var onEnd: (@Sendable () -> Void)?
    /// The client has taken all that was written.
    public var onCaughtUp: (@Sendable () -> Void)?
    /// What the client sends; dropped if nobody wants it. The bytes are lent for the call.
    public var onReceive: (@Sendable (UnsafeRawBufferPointer) -> Void)?
    /// The server ends: called once, for a last word before `end`. Without it the stream just ends.
    public var onServerShutdown: (@Sendable () -> Void)?

    init(_ connection: ServerConnection) { self.connection = connection }

    public var isOpen: Bool { connection != nil }
    /// Something that was written still waits for the client.
    public var isBehind: Bool { connection?.hasQueuedBytes ?? false }

    public func write(_ bytes: [UInt8]) { connection?.writeStreamBytes(bytes) }

    /// Closes the connection once the client has taken everything.
    public func end() { connection?.endStream() }

    func handleStreamEnded() {
        connection = nil
        let onEnd = onEnd
        (self.onEnd, onCaughtUp, onServerShutdown, onReceive) = (nil, nil, nil, nil)
        onEnd?()
    }
}
