import ApusPrimitives

/// Determines how the connections of a `SecureNetwork` are established. Must be used on the loop.
protocol TLSRole: AnyObject {
    /// The handshake timeout of an accepted connection. Nil if the connection's owner enforces the timeout.
    var handshakeTimeout: Duration? { get }

    /// Returns the session for an outbound connection, or nil to connect in plaintext.
    func makeOutboundSession(to address: Address) throws(TLSFailure) -> TLSSession?

    /// Returns whether an accepted connection may start its handshake now. If the result is false, this object calls
    /// `stream.resumeHandshake()` later.
    func tryAdmitHandshake(of stream: SecureStream) -> Bool

    /// Returns the session for an accepted connection that starts with a TLS handshake.
    func makeInboundSession() throws(TLSFailure) -> TLSSession

    /// Decides how to treat an accepted connection that does not start with a TLS handshake.
    func decisionForPlaintextConnection(from remote: Address?) -> PlaintextDecision

    /// Called when a handshake fails. `failure` is nil if the peer closed the connection.
    func reportHandshakeFailure(of session: TLSSession, with remote: Address?, failure: TLSFailure?)
}

enum PlaintextDecision {
    case accept
    case close
    /// Sends these bytes to the peer, then closes the sending side.
    case respond([UInt8])
}

extension TLSRole {
    var handshakeTimeout: Duration? { nil }
    func makeOutboundSession(to address: Address) throws(TLSFailure) -> TLSSession? {
        throw TLSFailure("this TLS configuration only accepts incoming connections")
    }
    func tryAdmitHandshake(of stream: SecureStream) -> Bool { true }
    func makeInboundSession() throws(TLSFailure) -> TLSSession {
        throw TLSFailure("this TLS configuration only makes outgoing connections")
    }
    func decisionForPlaintextConnection(from remote: Address?) -> PlaintextDecision { .close }
    func reportHandshakeFailure(of session: TLSSession, with remote: Address?, failure: TLSFailure?) {}
}
