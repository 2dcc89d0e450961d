public import ApusPrimitives

/// Sends the response to one request. Must be called on the event loop. Only the first call has an effect. If the
/// closure is never called, the request times out.
public typealias PeerReply = @Sendable (Frame) -> Void

/// Receives the events of a transport. All calls are made on the event loop, in order for each link.
public protocol PeerDelegate: AnyObject, Sendable {
    func received(request: Frame, from peer: NodeID, reply: @escaping PeerReply)
    func received(message: Frame, from peer: NodeID)

    /// Called when the link to `peer` opens, with the negotiated protocol version.
    func linkDidOpen(to peer: NodeID, protocolVersion: UInt16)

    /// Called when an established link has ended and its requests have failed. The link is redialed if it is still
    /// needed.
    func linkDidClose(to peer: NodeID, reason: LinkEnd)

    /// Called when the peer's process appears to have exited: the peer closed an established link without a goodbye
    /// frame, and its port refused a connection right afterward. The call follows `linkDidClose`, within milliseconds
    /// of a `kill -9`. A network device between two nodes can cause the same signs, so a second member, if there is
    /// one, must confirm the exit (rule R3).
    func peerProcessExited(_ peer: NodeID)

    /// Called with events to log. Unknown nodes can trigger some events on every connection, so rate-limit the log.
    func handlePeerEvent(_ event: PeerEvent)
}
