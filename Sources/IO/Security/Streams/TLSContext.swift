import ApusCCrypto

/// A TLS error with a human-readable description.
public struct TLSFailure: Error, Hashable, Sendable, CustomStringConvertible {
    public let description: String

    init(_ description: String) { self.description = description }

    /// Returns the first error in this thread's OpenSSL error queue, and clears the queue.
    static func fromErrorQueue() -> TLSFailure {
        defer { ERR_clear_error() }
        return TLSFailure(
            ERR_reason_error_string(ERR_peek_error()).map { String(cString: $0) } ?? "unknown OpenSSL error")
    }

    /// Throws unless an OpenSSL function returned 1.
    static func throwUnlessSuccess(_ openSSLResult: Int32) throws(TLSFailure) {
        guard openSSLResult == 1 else { throw .fromErrorQueue() }
    }
}

/// Wraps an `SSL_CTX`, which holds the settings that connections share. Each connection retains its context.
///
/// Session tickets, session caching and renegotiation are disabled. The key exchange groups are set explicitly, because
/// an `openssl.cnf` that prefers P-384 makes handshakes five times slower.
///
/// `@unchecked`: OpenSSL lets threads share an `SSL_CTX` that no longer changes. Only its creator modifies a context,
/// before any connection uses it.
final class TLSContext: @unchecked Sendable {
    let pointer: OpaquePointer

    init(minimumVersion: Int32, groups: String) throws(TLSFailure) {
        ERR_clear_error()
        guard let pointer = SSL_CTX_new(TLS_method()) else { throw .fromErrorQueue() }
        self.pointer = pointer
        try TLSFailure.throwUnlessSuccess(apus_tls_prepare(pointer, minimumVersion, groups))
    }

    deinit { SSL_CTX_free(pointer) }
}
