import ApusPrimitives

/// What a `SecureNetwork` is for: how its connections begin. Only on the loop.
protocol TLSRole: AnyObject {
    /// How long an accepted connection has for its handshake; nil: its owner sees to that.
    var handshakeTimeout: Duration? { get }

    /// - Returns: nil to dial plainly.
    func dial(_ address: Address) throws(TLSFailure) -> TLSSession?

    /// Whether the handshake of an accepted connection may begin now. If not, `admit` of the stream is called later.
    func admitHandshake(_ stream: SecureStream) -> Bool

    /// The session for an accepted connection that begins with a handshake.
    func accept() throws(TLSFailure) -> TLSSession

    /// What becomes of an accepted connection that begins with something else.
    func acceptPlain(from remote: Address?) -> PlaintextDecision

    /// - Parameter failure: nil if the other side has closed the connection.
    func handleHandshakeFailure(_ session: TLSSession, with remote: Address?, _ failure: TLSFailure?)
}

enum PlaintextDecision {
    case accept
    case close
    /// It gets these bytes, and nothing else.
    case respond([UInt8])
}

extension TLSRole {
    var handshakeTimeout: Duration? { nil }
    func dial(_ address: Address) throws(TLSFailure) -> TLSSession? {
        throw TLSFailure("this TLS configuration only accepts incoming connections")
    }
    func admitHandshake(_ stream: SecureStream) -> Bool { true }
    func accept() throws(TLSFailure) -> TLSSession {
        throw TLSFailure("this TLS configuration only makes outgoing connections")
    }
    func acceptPlain(from remote: Address?) -> PlaintextDecision { .close }
    func handleHandshakeFailure(_ session: TLSSession, with remote: Address?, _ failure: TLSFailure?) {}
}
