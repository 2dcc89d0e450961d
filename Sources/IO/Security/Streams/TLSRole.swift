import ApusPrimitives

/// What a `SecureNetwork` is for: how its connections begin. Only on the loop.
protocol TLSRole: AnyObject {
    /// How long an accepted connection has for its handshake; nil: its owner sees to that.
    var patience: Duration? { get }

    /// - Returns: nil to dial plainly.
    func dial(_ address: Address) throws(TLSFailure) -> TLSSession?

    /// Whether the handshake of an accepted connection may begin now. If not, `admit` of the stream is called later.
    func admits(_ stream: SecureStream) -> Bool

    /// The session for an accepted connection that begins with a handshake.
    func accept() throws(TLSFailure) -> TLSSession

    /// What becomes of an accepted connection that begins with something else.
    func acceptPlain(from remote: Address?) -> PlainWelcome

    /// - Parameter failure: nil if the other side has closed the connection.
    func handshakeFailed(_ session: TLSSession, with remote: Address?, _ failure: TLSFailure?)
}

enum PlainWelcome {
    case taken
    case closed
    /// It gets these bytes, and nothing else.
    case answered([UInt8])
}

extension TLSRole {
    var patience: Duration? { nil }
    func dial(_ address: Address) throws(TLSFailure) -> TLSSession? {
        throw TLSFailure("this TLS configuration only accepts incoming connections")
    }
    func admits(_ stream: SecureStream) -> Bool { true }
    func accept() throws(TLSFailure) -> TLSSession {
        throw TLSFailure("this TLS configuration only makes outgoing connections")
    }
    func acceptPlain(from remote: Address?) -> PlainWelcome { .closed }
    func handshakeFailed(_ session: TLSSession, with remote: Address?, _ failure: TLSFailure?) {}
}
