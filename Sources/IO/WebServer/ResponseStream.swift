/// A response body that is produced while it is sent, and ends when its connection closes. Must be used on the loop.
///
/// Data that the client has not read is buffered in memory, so check `isBehind` before writing.
public final class ResponseStream {
    private weak var connection: ServerConnection?
    /// Called once when no more data can be sent, because the stream has ended or the client has disconnected or timed
    /// out.
    public var onEnd: (() -> Void)?
    /// Called when the client has accepted all written data.
    public var onCaughtUp: (() -> Void)?
    /// Receives data from the client. The buffer is valid only during the call. If nil, the data is discarded.
    public var onReceive: ((UnsafeRawBufferPointer) -> Void)?
    /// Called once when the server shuts down, just before the stream ends, so that the route can write a final
    /// message. If nil, the stream ends without a message.
    public var onServerShutdown: (() -> Void)?

    init(_ connection: ServerConnection) { self.connection = connection }

    /// Whether written data is still buffered for the client.
    public var isBehind: Bool { connection?.hasQueuedBytes ?? false }

    public func write(_ bytes: [UInt8]) { connection?.writeStreamBytes(bytes) }

    /// Closes the connection once all buffered data has been sent.
    public func end() { connection?.endStream() }

    func detachAndNotifyEnd() {
        connection = nil
        let onEnd = onEnd
        (self.onEnd, onCaughtUp, onServerShutdown, onReceive) = (nil, nil, nil, nil)
        onEnd?()
    }
}
