import ApusCCrypto

/// Why OpenSSL did not do something, in words for a person.
public struct TLSFailure: Error, Hashable, Sendable, CustomStringConvertible {
    public let description: String

    init(_ description: String) { self.description = description }

    /// The first reason that OpenSSL has noted on this thread. The notes are cleared.
    static func fromErrorQueue(or other: String = "unknown OpenSSL error") -> TLSFailure {
        defer { ERR_clear_error() }
        return TLSFailure(ERR_reason_error_string(ERR_peek_error()).map { String(cString: $0) } ?? other)
    }

    /// Throws unless a function of OpenSSL has returned 1.
    static func check(_ result: Int32) throws(TLSFailure) {
        guard result == 1 else { throw .fromErrorQueue() }
    }
}

/// Settings that connections share: an `SSL_CTX`. Each connection keeps its own alive.
///
/// There are no tickets, no cache of sessions and no renegotiation. The groups are named here: an `openssl.cnf` that puts P-384
/// first makes handshakes five times as slow.
///
/// `@unchecked`: it is changed only by who makes it, before any connection has it.
final class TLSContext: @unchecked Sendable {
    let pointer: OpaquePointer

    init(minimumVersion: Int32, groups: String) throws(TLSFailure) {
        ERR_clear_error()
        guard let pointer = SSL_CTX_new(TLS_method()) else { throw .fromErrorQueue() }
        self.pointer = pointer
        try TLSFailure.check(apus_tls_prepare(pointer, minimumVersion, groups))
    }

    deinit { SSL_CTX_free(pointer) }
}
